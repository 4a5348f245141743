//! The table of bucket types, and the rules that follow from it.

use starling_core::bucket_type::RulesSource;
use starling_core::ids::DirectoryId;
use starling_core::name::{BucketName, BucketType};
use starling_core::settings::Settings;
use starling_core::wall::WallTime;

#[test]
fn each_row_combines_properties_that_the_nodes_implement() {
    for &bucket_type in BucketType::ALL {
        let (row, is_default) = (bucket_type.properties(), bucket_type == BucketType::Default);
        assert_eq!(row.name.parse(), Ok(bucket_type));
        assert_eq!(row.has_versions(), row.uses_paxos(), "{row:?}");
        assert!(!(row.is_linked && row.uses_paxos()), "{row:?}");
        assert_eq!(row.rules == RulesSource::Own, is_default, "{row:?}");
        assert_eq!(row.feature.count_ones(), u32::from(!is_default), "{row:?}");
    }
}

/// Released binaries depend on these numbers. If this test fails, fix the code and not the test.
#[test]
fn feature_bits_and_store_formats_are_frozen() {
    let numbers = |name: &str| {
        let row = name.parse::<BucketType>().unwrap().properties();
        (row.feature, row.store_format)
    };
    assert_eq!(numbers("default"), (0, 2));
    assert_eq!(["counters", "sets", "maps"].map(numbers), [(1 << 24, 3); 3]);
    assert_eq!(["strict", "locks"].map(numbers), [(1 << 25, 3); 2]);
    assert_eq!(["ordered", "ordered-strict", "tables"].map(numbers), [(1 << 31, 4); 3]);
}

#[test]
fn a_setting_that_does_not_suit_the_type_is_stored_and_has_no_effect() {
    let changes = ["r", "max_siblings", "ttl"].map(|name| (name.to_owned(), Some("1".to_owned()))).into();
    for (bucket_type, expected) in [
        (BucketType::Default, [true, true, true]),
        (BucketType::Sets, [true, false, true]),
        (BucketType::Strict, [false, false, true]),
        (BucketType::Locks, [false, false, false]),
        (BucketType::Tables, [false, false, false]),
    ] {
        let (bucket, mut settings) = ("b".parse::<BucketName>().unwrap().with_type(bucket_type), Settings::default());
        settings.apply(&bucket, &changes, WallTime(1), DirectoryId(1)).unwrap();
        let are_set = [settings.of(&bucket), settings.in_effect(&bucket)]
            .map(|set| [set.r.is_some(), set.max_siblings.is_some(), set.ttl.is_some()]);
        assert_eq!(are_set, [[true; 3], expected], "{bucket_type}");
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "tests the released aliases")]
fn the_released_predicates_keep_their_answers() {
    let answers = |name: &str| {
        let bucket = "b".parse::<BucketName>().unwrap().with_type(name.parse().unwrap());
        (bucket.is_typed(), bucket.is_mergeable(), bucket.is_strict())
    };
    assert_eq!(answers("default"), (false, false, false));
    assert_eq!(["counters", "sets", "maps"].map(answers), [(true, true, false); 3]);
    assert_eq!(["strict", "locks"].map(answers), [(true, false, true); 2]);
}
