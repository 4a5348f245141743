//! The definitions of indexes.

use starling_core::index::{BucketIndexes, Catalog, Definition, IndexId, InvalidIndex, MAX_BUCKET_INDEXES};

use super::*;

fn create(catalog: &mut Catalog, name: &str, fields: &[&str]) -> Result<bool, InvalidIndex> {
    let index = Definition { name: name.parse()?, id: IndexId(7), source: source(fields) };
    Ok(catalog.with_index(&bucket(), index)?.map(|indexes| catalog.learn(&bucket(), indexes)).is_some())
}

#[test]
fn an_old_copy_does_not_bring_a_dropped_index_back() {
    let (mut old, mut new) = (Catalog::default(), Catalog::default());
    create(&mut old, "i", &["a"]).unwrap();
    new.learn(&bucket(), old.without_index(&bucket(), &"i".parse().unwrap()).unwrap());
    new.learn(&bucket(), old.of(&bucket()).clone());
    assert_ne!(old.checksum(), new.checksum());
    old.learn(&bucket(), new.of(&bucket()).clone());
    assert_eq!((old.definitions().count(), old.checksum()), (0, new.checksum()));
}

#[test]
fn a_repeated_definition_changes_nothing_and_a_wrong_one_is_refused() {
    let catalog = &mut Catalog::default();
    assert_eq!([create(catalog, "0", &["a"]), create(catalog, "0", &["a"])], [Ok(true), Ok(false)]);
    assert!(matches!(create(catalog, "0", &["b"]), Err(InvalidIndex::Exists(_))));
    assert_eq!(create(catalog, "riak", &["a"]), Err(InvalidIndex::RiakName));
    assert_eq!(create(catalog, "a b", &["a"]), Err(InvalidIndex::Name));
    assert_eq!(create(catalog, "i", &[]), Err(InvalidIndex::FieldCount));
    assert_eq!(create(catalog, "i", &["a", "a"]), Err(InvalidIndex::FieldCount));
    assert_eq!(create(catalog, "i", &["a", "$group"]), Err(InvalidIndex::Group));
    assert!((1..MAX_BUCKET_INDEXES).all(|name| create(catalog, &name.to_string(), &["$group", "a"]).unwrap()));
    assert_eq!(create(catalog, "i", &["a"]), Err(InvalidIndex::TooManyInBucket));
}

/// If this test fails, fix the code and not the test.
#[test]
fn the_strict_key_and_its_value_are_frozen() {
    let (mut catalog, key) = (Catalog::default(), Catalog::key_of(&bucket()));
    assert_eq!(
        (key.bucket().label().as_str(), &key.key()[..]),
        ("$catalog (ordered-strict)", &b"indexes/ordered/b"[..])
    );
    create(&mut catalog, "i", &["a.b"]).unwrap();
    let value = b"\x01\x01\x01\x01i\x07\x00\x01\x03a.b";
    assert_eq!(&catalog.of(&bucket()).encode()[..], value);
    assert_eq!(&BucketIndexes::decode(value).unwrap(), catalog.of(&bucket()));
}
