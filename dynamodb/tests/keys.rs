//! The stored keys of items, and the segments of a parallel scan.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::json;
use starling_core::name::ObjectKey;
use starling_core::token::RingPosition;
use starling_dynamodb::PageOperation;
use starling_dynamodb::key::{MAX_PARTITION_KEY_BYTES, MAX_SORT_KEY_BYTES, without_table_id};
use starling_dynamodb::request::{Definitions, Envelope, Fetch, Page};
use starling_dynamodb::table::{Table, TableId};
use starling_dynamodb::value::{Item, Value};

/// The table `pets`. `types` has the type of its partition key `p`, and that of its sort key `s` if it has one.
pub fn table(types: &[&str]) -> Table {
    let (mut schema, mut definitions) = (Vec::new(), Vec::new());
    for ((name, role), tag) in [("p", "HASH"), ("s", "RANGE")].into_iter().zip(types) {
        schema.push(json!({ "AttributeName": name, "KeyType": role }));
        definitions.push(json!({ "AttributeName": name, "AttributeType": tag }));
    }
    let request = json!({
        "TableName": "pets", "BillingMode": "PAY_PER_REQUEST", "KeySchema": schema, "AttributeDefinitions": definitions
    });
    Table::from_request(request.to_string().as_bytes(), TableId(0xab)).expect("the table is valid")
}

fn table_and_item(key: &[Value]) -> (Table, Item) {
    let types: Vec<_> = key.iter().map(Value::tag).collect();
    (table(&types), ["p", "s"].map(String::from).into_iter().zip(key.iter().cloned()).collect())
}

fn stored_key(key: &[Value]) -> ObjectKey {
    let (table, item) = table_and_item(key);
    table.key.item_key(&item).and_then(|key| table.stored_key(&key)).expect("the key is valid")
}

fn text(text: &str) -> Value {
    Value::Text(text.to_owned())
}

fn number(text: &str) -> Value {
    Value::Number(text.parse().expect("the number is valid"))
}

/// Two values of one type. The alphabets are small, so that the values share prefixes and resemble escapes.
fn pairs() -> impl Strategy<Value = Vec<Value>> {
    let most = 10_i128.pow(38) - 1;
    let numbers = prop_oneof![(-120_i128..120, -2..2_i32), (-most..most, -130..88_i32)];
    prop_oneof![
        vec("[\\x00%/#25Fü😀]{1,5}".prop_map(Value::Text), 2),
        vec(vec(select(b"\0%/2F\x80\xff".to_vec()), 1..6).prop_map(Value::Binary), 2),
        vec(numbers.prop_map(|(digits, exponent)| number(&format!("{digits}e{exponent}"))), 2),
    ]
}

fn positions_of(segment: u32, total: u32) -> RangeInclusive<u64> {
    let tables = Definitions(vec![Arc::new(table(&["S"]))]);
    let body = json!({ "TableName": "pets", "Segment": segment, "TotalSegments": total }).to_string();
    let envelope = Envelope::of_page(body.as_bytes()).expect("the request is well-formed");
    let (_, fetch) = Page::new(PageOperation::Scan, envelope, &tables).expect("the segment exists");
    let Fetch::Scan { positions, .. } = fetch else { panic!("{fetch:?} is no scan") };
    positions
}

#[test]
fn stored_keys_keep_their_bytes() {
    let check = |key: &[Value], item_key: &[u8]| {
        assert_eq!(stored_key(key).key().to_vec(), [b"%%00000000000000ab".as_slice(), item_key].concat());
    };
    check(&[text("rex")], b"rex/");
    check(&[text("%a/ü"), text("%b/")], "%25a%2Fü/%b/".as_bytes());
    check(&[number("1.50e3"), number("1.50")], b"1500/P13015");
    check(&[number("-.5"), number("-123")], b"-0.5/N867876~");
    check(&[number("-0"), number("0.0")], b"0/O");
    check(&[Value::Binary(vec![0, b'/', 255]), Value::Binary(vec![255, 0])], b"\0%2F\xff/\xff\0");
    check(&[text(&"/".repeat(334))], b"%#f88c885f877d811b4d01afc3aea10811831b701ee7f344f980bcec05ee1bf014/");
}

#[test]
fn the_longest_keys_fit_because_a_partition_key_over_1000_bytes_is_hashed() {
    for length in [1000, 1001, MAX_PARTITION_KEY_BYTES] {
        let key = [text(&"p".repeat(length)), text(&"s".repeat(MAX_SORT_KEY_BYTES))];
        let (table, item) = table_and_item(&key);
        let item_key = without_table_id(stored_key(&key).key()).unwrap();
        assert_eq!(table.key.attributes_of(&item_key), (length == 1000).then_some(item));
    }
}

#[test]
fn an_item_key_is_never_taken_for_a_stored_key() {
    let item_key = without_table_id(stored_key(&[text("%%00000000000000ab")]).key()).unwrap();
    assert_eq!(without_table_id(&item_key), None);
    assert_eq!(without_table_id(&Bytes::from_static(b"%%00")), None);
}

proptest! {
    #[test]
    fn the_items_of_a_partition_key_are_stored_together_in_the_order_of_their_values(p in pairs(), s in pairs()) {
        let [left, right] = [&s[0], &s[1]].map(|sort| stored_key(&[p[0].clone(), sort.clone()]));
        prop_assert_eq!(Some(left.key().cmp(right.key())), s[0].compare(&s[1]));
        prop_assert_eq!(RingPosition::of(&left).0.0, RingPosition::of(&right).0.0);
    }

    #[test]
    fn an_item_key_gives_back_its_attributes(p in pairs(), s in pairs(), attributes in 1..=2_usize) {
        let key = [p[0].clone(), s[0].clone()];
        let (table, item) = table_and_item(&key[..attributes]);
        let item_key = table.key.item_key(&item).expect("the key is valid");
        prop_assert_eq!(table.key.attributes_of(&item_key), Some(item));
    }

    #[test]
    fn segments_cover_the_ring_without_gaps_or_overlaps(
        total in prop_oneof![1..9_u32, 1..1_000_000_u32, Just(1_000_000_u32)],
        pick in any::<u32>(),
    ) {
        let segment = pick % total;
        let positions = positions_of(segment, total);
        let start = segment.checked_sub(1).map_or(0, |previous| positions_of(previous, total).end() + 1);
        prop_assert!(!positions.is_empty());
        prop_assert_eq!(*positions.start(), start);
        prop_assert_eq!(*positions_of(total - 1, total).end(), u64::MAX);
    }
}

#[test]
fn people_read_and_write_a_numeric_sort_key_as_a_decimal_number() {
    let (stored, readable) = (Bytes::from("ann/P13111"), Bytes::from("ann/11"));
    let numbers = table(&["S", "N"]).key;
    assert_eq!(numbers.readable(&stored), readable);
    assert_eq!([numbers.of_readable(&readable), numbers.of_readable(&stored)], [stored.clone(), stored.clone()]);
    let texts = table(&["S", "S"]).key;
    assert_eq!([texts.readable(&stored), texts.of_readable(&readable)], [stored, readable]);
}

#[test]
fn people_see_the_real_value_of_a_partition_key() {
    let schema = table(&["S", "S"]).key;
    let keys =
        [("AC%2FDC/a/b", "'AC/DC'/a/b"), ("50%25/x", "50%/x"), ("'tis/x", "'''tis'/x"), ("a%252Fb/x", "a%252Fb/x")];
    for (stored, readable) in keys.map(|(stored, readable)| (Bytes::from(stored), Bytes::from(readable))) {
        assert_eq!(schema.readable(&stored), readable);
        assert_eq!([schema.of_readable(&readable), schema.of_readable(&stored)], [stored.clone(), stored]);
    }
}

proptest! {
    #[test]
    fn a_readable_key_names_its_item(partition in "(['/%#a]|%2F|%25){1,6}", sort in "['/%a]{1,4}") {
        let schema = table(&["S", "S"]).key;
        let item = Item::from_iter([("p".to_owned(), Value::Text(partition)), ("s".to_owned(), Value::Text(sort))]);
        let stored = schema.item_key(&item).unwrap();
        prop_assert_eq!(schema.of_readable(&schema.readable(&stored)), stored);
    }
}
