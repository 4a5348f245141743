//! Fuzzes DynamoDB's expressions. The input is tried as each kind of expression, as a request, and as a message from
//! another node. An accepted expression must survive the codec, and an update must give a valid item.
#![no_main]

use libfuzzer_sys::fuzz_target;
use serde_json::json;
use starling_core::codec;
use starling_dynamodb::expression::{Condition, Standalone, Update};
use starling_dynamodb::value::Item;

const ITEM: &[u8] = br#"{"n":{"N":"1"},"s":{"S":"ab"},"t":{"SS":["a"]},"m":{"M":{"l":{"L":[]}}},"l":{"L":[{"M":{}}]}}"#;

fuzz_target!(|bytes: &[u8]| {
    let item = Item::parse(ITEM).expect("the item is valid");
    for parameter in ["ConditionExpression", "KeyConditionExpression", "ProjectionExpression", "UpdateExpression"] {
        check(request(parameter, &String::from_utf8_lossy(bytes)).as_bytes(), &item);
    }
    check(bytes, &item);
    if let Ok(condition) = codec::decode::<Condition>(bytes, bytes.len(), "a condition") {
        condition.holds(&item);
    }
    if let Ok(update) = codec::decode::<Update>(bytes, bytes.len(), "an update") {
        update.updated_new(&update.apply(&item).unwrap_or_default());
    }
});

/// Defines the placeholders that the expression uses.
fn request(parameter: &str, text: &str) -> String {
    let mut request = json!({parameter: text});
    for (within, placeholder, content) in [
        ("ExpressionAttributeNames", "#m", json!("m")),
        ("ExpressionAttributeValues", ":n", json!({"N": "2"})),
        ("ExpressionAttributeValues", ":s", json!({"S": "S"})),
        ("ExpressionAttributeValues", ":t", json!({"SS": ["a", "b"]})),
        ("ExpressionAttributeValues", ":l", json!({"L": [{"B": "AA=="}]})),
    ] {
        if text.contains(placeholder) {
            request[within][placeholder] = content;
        }
    }
    request.to_string()
}

fn check(request: &[u8], item: &Item) {
    let Ok(Standalone { condition, update, projection, .. }) = Standalone::parse(request) else { return };
    if let Some(condition) = &condition {
        condition.holds(item);
    }
    if let Some(projection) = projection {
        assert!(projection.apply(item).size() <= item.size());
    }
    if let Ok(new) = update.apply(item) {
        assert_eq!(Item::parse(&new.to_json()), Ok(new));
    }
    let bytes = codec::encode(&(&condition, &update));
    let decoded = codec::decode::<(Option<Condition>, Update)>(&bytes, bytes.len(), "expressions");
    assert_eq!(decoded.expect("what was encoded is read"), (condition, update));
}
