//! Stores, backups and clients keep these bytes. If a test fails, fix the code and not the test.

use starling_core::codec;
use starling_core::context::Context;
use starling_core::datatype::DataType;
use starling_core::ids::ClusterId;
use starling_core::object::Value;
use starling_core::token::Token;

use super::{Node, nodes};

const MAP: &str = r#"{"c_counter":2,"f_flag":true,"r_register":"v","s_set":["x"]}"#;

fn entries(node: &Node) -> Vec<&[u8]> {
    node.object.siblings().iter().map(|sibling| &sibling.value.bytes().unwrap()[..]).collect()
}

#[test]
fn the_json_and_the_entries_of_a_map_are_frozen() {
    let [mut a, mut b] = nodes(DataType::Map);
    let put = a.request(Value::live(MAP.into()), None);
    a.apply(put).unwrap();
    assert_eq!(a.shown(), MAP);
    a.update(|update| update.increment("c", 1)).unwrap();
    a.update(|update| update.increment("c", 2)).unwrap();
    let expected: [&[u8]; 5] =
        [b"\0\x01c\x01\x04", b"\0\x01f\x02", b"\0\x01r\x03\x01v", b"\0\x01s\x04\x01x", b"\0\x01c\0\x01\x05\x06"];
    assert_eq!(entries(&a), expected);
    b.learn(&a);
    b.delete();
    assert_eq!(entries(&b), [b"\x01\0\x01\x05\x06\x06"]);
}

#[test]
fn version_3_of_the_context_is_frozen() {
    let [mut a] = nodes(DataType::Counter);
    a.increment(4);
    a.increment(1);
    let context = Context::new(ClusterId(7), Token(8), a.context());
    let bytes = context.encode();
    assert_eq!(bytes.split_last_chunk::<4>().unwrap().0, [3, 7, 8, 1, 0, 1, 2, 0, 1, 0, 1, 1, 2, 10]);
    assert_eq!(Context::decode(&bytes).unwrap(), context);
}

#[test]
fn the_extension_of_a_ttl_is_frozen() {
    const FROM_7_UNTIL_107: &[u8] = b"\x04\0\x01\x6b\0\x01\x03\x02\x01\x07";
    let [mut a] = nodes(DataType::Map);
    a.extend_at(7, |update| update.enable("f"));
    let extension = &a.object.siblings()[0].value;
    assert_eq!(codec::encode(extension), FROM_7_UNTIL_107);
    assert_eq!(&codec::decode::<Value>(FROM_7_UNTIL_107, 99, "a value").unwrap(), extension);
}
