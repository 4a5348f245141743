//! Fuzzes PartiQL. The input is tried as a statement and as a whole call. A refused statement must point into its text,
//! and an accepted statement must become a request in JSON.
#![no_main]

use std::sync::{Arc, LazyLock};

use libfuzzer_sys::fuzz_target;
use serde_json::json;
use starling_dynamodb::Result;
use starling_dynamodb::partiql::{Plan, Single, Statement};
use starling_dynamodb::table::{Table, TableId};

const DEFINITION: &[u8] = br#"{"TableName":"tab","BillingMode":"PAY_PER_REQUEST",
    "KeySchema":[{"AttributeName":"p","KeyType":"HASH"},{"AttributeName":"s","KeyType":"RANGE"}],
    "AttributeDefinitions":[{"AttributeName":"p","AttributeType":"N"},{"AttributeName":"s","AttributeType":"S"}]}"#;
const RESPONSE: &[u8] = br#"{"Items":[{"p":{"N":"1"},"s":{"S":"ab"},"m":{"M":{"l":{"L":[{"NS":["1"]}]}}}}]}"#;

static TABLE: LazyLock<Arc<Table>> =
    LazyLock::new(|| Arc::new(Table::from_request(DEFINITION, TableId(1)).expect("the table is valid")));

fuzz_target!(|bytes: &[u8]| {
    let text = String::from_utf8_lossy(bytes);
    if let Err(mistake) = Statement::parse(&text, Vec::new()) {
        let line = text.split('\n').nth(mistake.place.line - 1).expect("the line exists");
        assert!(mistake.place.column <= line.chars().count() + 1);
    }
    for start in ["", "SELECT * FROM tab WHERE ", "UPDATE tab SET ", "INSERT INTO tab VALUE "] {
        let parameters = vec![json!({ "N": "1" }); text.matches('?').count().min(8)];
        drop(execute(json!({ "Statement": format!("{start}{text}"), "Parameters": parameters }).to_string().as_bytes()));
    }
    drop(execute(bytes));
});

fn execute(call: &[u8]) -> Result<Vec<u8>> {
    let single = Single::parse(call)?;
    let plan = Plan::new(single.source.parse()?, &single.source, Arc::clone(&TABLE))?;
    let mut execution = single.begin(plan)?;
    while let Some(request) = execution.next_request(false)? {
        serde_json::from_slice::<serde_json::Value>(&request.body).expect("a request is JSON");
        execution.add(Ok(RESPONSE.to_vec()))?;
    }
    execution.respond()
}
