//! The stored outputs of edits, and the responses that healthy nodes rarely give.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json};
use starling_core::strict::{Change, Evaluation, Outcome, Version};
use starling_core::transaction::{ActionFailure, FailureReason};
use starling_dynamodb::edit::interpret;
use starling_dynamodb::request::{
    CallIdentity, Definitions, Envelope, Fetch, Invocation, ItemWrite, Page, Reads, Writes, Written,
};
use starling_dynamodb::table::bucket_of;
use starling_dynamodb::{Error, ErrorKind, PageOperation, ReadOperation, WriteOperation};

use crate::keys::table;

const DONE: Outcome = Outcome::Done { version: Version(1), number: None };
const OLD: &str = r#"{"n":{"N":"1"},"p":{"S":"a"}}"#;
const NEW: &str = r#"{"n":{"N":"2"},"p":{"S":"a"}}"#;

/// The tables `pets` and `toys`.
fn tables() -> Definitions {
    let mut toys = table(&["S"]);
    toys.name = bucket_of("toys").expect("the name is valid");
    Definitions(vec![Arc::new(table(&["S"])), Arc::new(toys)])
}

fn key(name: &str) -> Value {
    json!({ "p": { "S": name } })
}

fn stored(name: &str) -> Option<Bytes> {
    Some(key(name).to_string().into())
}

fn parse(response: &[u8]) -> Value {
    serde_json::from_slice(response).expect("a response is JSON")
}

fn writes(operation: WriteOperation, body: &str) -> Writes<'_> {
    let envelope = Envelope::of_writes(operation, body.as_bytes()).expect("the request is well-formed");
    Writes::new(operation, envelope, &tables(), |_| true).expect("the request is valid")
}

/// Turns `OLD` into `NEW`, and fails its condition on `NEW`.
fn doubling(parameter: &str, value: &str) -> ItemWrite {
    let mut request = json!({
        "TableName": "pets",
        "Key": key("a"),
        "UpdateExpression": "SET n = n + n",
        "ConditionExpression": "n <> :two",
        "ExpressionAttributeValues": { ":two": { "N": "2" } },
    });
    request[parameter] = json!(value);
    writes(WriteOperation::UpdateItem, &request.to_string()).items.remove(0)
}

fn evaluate(write: &ItemWrite, item: &'static str) -> Evaluation {
    let Change::Run(program) = &write.change else { panic!("an update is a program") };
    interpret(&program.code, Some(&Bytes::from(item)))
}

fn error_of(write: &ItemWrite, outcome: Outcome, output: &[u8]) -> Option<ErrorKind> {
    write.result_of(outcome, output).err().map(|error| error.kind)
}

fn scan(tables: &Definitions, mut request: Value) -> (Page<'_>, Fetch) {
    request["TableName"] = json!("pets");
    let body = request.to_string();
    let envelope = Envelope::of_page(body.as_bytes()).expect("the request is well-formed");
    Page::new(PageOperation::Scan, envelope, tables).expect("the request is valid")
}

fn add(page: &mut Page<'_>, name: &str, item: Option<Bytes>) {
    let key = page.table().stored_key(format!("{name}/").as_bytes()).expect("the key is short");
    page.add(key.key(), item).expect("the item is valid");
}

/// The codes for a blind put and two checks for absence, if the verdict blames the last check.
fn cancellation_codes(on_failure: &str, snapshot: &[Option<Bytes>]) -> Vec<Value> {
    let check = |name: &str| {
        json!({ "ConditionCheck": {
            "TableName": "pets",
            "Key": key(name),
            "ConditionExpression": "attribute_not_exists(p)",
            "ReturnValuesOnConditionCheckFailure": on_failure,
        }})
    };
    let put = json!({ "Put": { "TableName": "pets", "Item": key("a") } });
    let body = json!({ "TransactItems": [put, check("b"), check("c")] }).to_string();
    let writes = writes(WriteOperation::TransactWriteItems, &body);
    let failure = ActionFailure { action: 2, reason: FailureReason::ConditionNotMet };
    assert_eq!(writes.keys_to_explain(failure), [writes.items[1].key.clone(), writes.items[2].key.clone()]);
    let response = parse(&writes.cancellation(failure, snapshot).to_json());
    let reasons = response["CancellationReasons"].as_array().expect("the reasons are a list");
    reasons.iter().map(|reason| reason["Code"].clone()).collect()
}

#[test]
fn the_outputs_of_edits_keep_their_bytes() {
    for (parameter, value, item, output) in [
        ("ReturnValues", "NONE", OLD, String::new()),
        ("ReturnValues", "ALL_OLD", OLD, format!("\x01\x1d{OLD}\0\0")),
        ("ReturnValues", "ALL_NEW", OLD, format!("\x01\x1d{NEW}\0\0")),
        ("ReturnConsumedCapacity", "TOTAL", OLD, "\0\x01\x01\0\0".to_owned()),
        ("ReturnValuesOnConditionCheckFailure", "ALL_OLD", NEW, format!("\x01\x1d{NEW}\0\0")),
    ] {
        assert_eq!(evaluate(&doubling(parameter, value), item).output, output, "{parameter} {value}");
    }
    let refused = doubling("ReturnValues", "NONE").result_of(Outcome::Inapplicable, b"\0\0\x01\0\x03why");
    assert_eq!(refused.err(), Some(Error::validation("why")));
    let damaged = doubling("ReturnValues", "NONE").result_of(Outcome::Inapplicable, b"\0\0\x01\x01\x03why");
    assert_eq!(damaged.err(), Some(Error::new(ErrorKind::InternalServerError, "why")));
}

#[test]
fn a_lost_output_is_a_server_error_only_if_the_response_needs_its_item() {
    let (unknown, failed) = (Some(ErrorKind::InternalServerError), Some(ErrorKind::ConditionalCheckFailed));
    for (parameter, value, outcome, error) in [
        ("ReturnValues", "NONE", DONE, None),
        ("ReturnConsumedCapacity", "TOTAL", DONE, None),
        ("ReturnValues", "ALL_OLD", DONE, unknown),
        ("ReturnValues", "ALL_OLD", Outcome::ConditionNotMet, failed),
        ("ReturnValues", "ALL_OLD", Outcome::Inapplicable, Some(ErrorKind::Validation)),
        ("ReturnValuesOnConditionCheckFailure", "ALL_OLD", DONE, None),
        ("ReturnValuesOnConditionCheckFailure", "ALL_OLD", Outcome::ConditionNotMet, unknown),
    ] {
        assert_eq!(error_of(&doubling(parameter, value), outcome, b""), error, "{parameter} {value} {outcome:?}");
    }
}

#[test]
fn a_damaged_item_is_a_server_error_for_an_update_and_for_a_transaction() {
    let write = doubling("ReturnValues", "NONE");
    let Evaluation { result, output } = evaluate(&write, "{");
    assert_eq!(error_of(&write, result.unwrap_err(), &output), Some(ErrorKind::InternalServerError));

    let update = json!({ "TableName": "pets", "Key": key("a"), "UpdateExpression": "REMOVE n" });
    let body = json!({ "TransactItems": [{ "Update": update }] }).to_string();
    let failure = ActionFailure { action: 0, reason: FailureReason::NotANumber };
    let error = writes(WriteOperation::TransactWriteItems, &body).cancellation(failure, &[Some("{".into())]);
    assert_eq!(error.kind, ErrorKind::InternalServerError);
}

#[test]
fn a_put_that_asks_for_its_capacity_replaces_a_damaged_item() {
    let body = json!({ "TableName": "pets", "Item": key("a"), "ReturnConsumedCapacity": "TOTAL" }).to_string();
    assert!(evaluate(&writes(WriteOperation::PutItem, &body).items[0], "{").result.is_ok_and(|new| new.is_some()));
}

#[test]
fn a_forgotten_write_has_an_unknown_outcome_and_a_misdated_write_has_failed() {
    let write = doubling("ReturnValues", "NONE");
    assert_eq!(error_of(&write, Outcome::Forgotten, b""), Some(ErrorKind::InternalServerError));
    assert_eq!(error_of(&write, Outcome::Misdated, b""), Some(ErrorKind::ServiceUnavailable));
}

#[test]
fn only_new_values_are_rebuilt_from_the_written_item() {
    for (new, old) in [("ALL_NEW", "ALL_OLD"), ("UPDATED_NEW", "UPDATED_OLD")] {
        let write = doubling("ReturnValues", new);
        assert!(write.returns_new_values() && !doubling("ReturnValues", old).returns_new_values());
        assert_eq!(write.rebuild_output(Some(&Bytes::from(NEW))).unwrap(), evaluate(&write, OLD).output);
    }
}

#[test]
fn unprocessed_keys_keep_the_parameters_of_their_table() {
    let pets = |keys: Value| json!({ "Keys": keys, "ProjectionExpression": "n", "ConsistentRead": true });
    let toys = json!({ "Keys": [key("d")] });
    let body = json!({ "RequestItems": { "pets": pets(json!([key("a"), key("b"), key("c")])), "toys": toys } });
    let (body, operation) = (body.to_string(), ReadOperation::BatchGetItem);
    let reads = Reads::new(operation, Envelope::of_reads(operation, body.as_bytes()).unwrap(), &tables()).unwrap();
    let response = parse(&reads.respond(vec![Some(Bytes::from(OLD)), None]).unwrap());
    assert_eq!(response["Responses"], json!({ "pets": [{ "n": { "N": "1" } }], "toys": [] }));
    assert_eq!(response["UnprocessedKeys"], json!({ "pets": pets(json!([key("c")])), "toys": toys }));
}

#[test]
fn items_are_unprocessed_only_if_another_item_was_written_and_no_outcome_is_unknown() {
    let (put, delete) =
        (json!({ "PutRequest": { "Item": key("a") } }), json!({ "DeleteRequest": { "Key": key("b") } }));
    let body = json!({ "RequestItems": { "pets": [put, delete], "toys": [put] } }).to_string();
    let respond = |errors: [Option<ErrorKind>; 3]| {
        let results = errors.map(|kind| kind.map_or_else(|| Ok(Written::default()), |kind| Err(Error::new(kind, ""))));
        let response = writes(WriteOperation::BatchWriteItem, &body).respond_to_batch(results.into());
        response.map(|json| parse(&json)["UnprocessedItems"].take()).map_err(|error| error.kind)
    };
    let (throttled, unknown) = (ErrorKind::Throttling, ErrorKind::InternalServerError);
    assert_eq!(respond([None; 3]), Ok(json!({})));
    assert_eq!(respond([None, Some(throttled), Some(throttled)]), Ok(json!({ "pets": [delete], "toys": [put] })));
    assert_eq!(respond([Some(throttled); 3]), Err(throttled));
    assert_eq!(respond([None, Some(unknown), Some(throttled)]), Err(unknown));
}

#[test]
fn a_page_that_ends_among_deleted_items_continues_after_them() {
    let tables = tables();
    let (mut page, _) = scan(&tables, json!({ "Limit": 1 }));
    assert!(!page.has_advanced());
    add(&mut page, "a", None);
    add(&mut page, "b", None);
    assert!(page.has_advanced());
    let response = parse(&page.respond(false).unwrap());
    assert_eq!(response, json!({ "Count": 0, "ScannedCount": 0, "Items": [], "LastEvaluatedKey": key("b") }));
    let (next, fetch) = scan(&tables, json!({ "ExclusiveStartKey": key("b") }));
    assert_eq!(fetch, Fetch::Scan { positions: 0..=u64::MAX, after: Some(next.table().stored_key(b"b/").unwrap()) });
}

#[test]
fn a_deleted_item_is_no_cursor_if_the_page_is_full_or_its_key_is_hashed() {
    let tables = tables();
    for (limit, deleted) in [(1, "b".to_owned()), (2, format!("%#{:064}", 0))] {
        let (mut page, _) = scan(&tables, json!({ "Limit": limit }));
        add(&mut page, "a", stored("a"));
        add(&mut page, &deleted, None);
        assert_eq!(parse(&page.respond(false).unwrap())["LastEvaluatedKey"], key("a"));
    }
}

#[test]
fn the_reasons_of_a_cancellation_describe_one_instant() {
    assert_eq!(cancellation_codes("NONE", &[stored("b"), None]), ["None", "ConditionalCheckFailed", "None"]);
}

#[test]
fn a_cancellation_whose_snapshot_passes_or_is_missing_blames_the_action_of_the_verdict() {
    for snapshot in [vec![None, None], Vec::new()] {
        assert_eq!(cancellation_codes("NONE", &snapshot), ["None", "None", "ConditionalCheckFailed"]);
        // A failed condition without an item would claim that the item was absent.
        assert_eq!(cancellation_codes("ALL_OLD", &snapshot), ["None", "None", "TransactionConflict"]);
    }
}

#[test]
fn only_the_attempts_of_one_call_by_one_user_share_a_request_id() {
    let id_of = |user: &str, id: &str, item: &str, is_retry| {
        let body = json!({ "TransactItems": [{ "Put": { "TableName": "pets", "Item": key(item) } }] }).to_string();
        let transaction = writes(WriteOperation::TransactWriteItems, &body).transaction().unwrap();
        let identity = CallIdentity { user: Some(user), invocation: Some(Invocation::numbered(id, is_retry)) };
        identity.apply_to_transaction(transaction, None, 0).1.unwrap()
    };
    let first = id_of("shop", "1", "a", false);
    assert_eq!(id_of("shop", "1", "a", true), first);
    for (user, id, item) in [("billing", "1", "a"), ("shop", "2", "a"), ("shop", "1", "b")] {
        assert_ne!(id_of(user, id, item, false), first);
    }
}

#[test]
fn a_transaction_is_cancelled_for_a_key_of_another_type_and_is_invalid_for_other_faults() {
    for (action, expected) in [
        (json!({ "Put": { "TableName": "pets", "Item": { "p": { "N": "1" } } } }), ErrorKind::TransactionCanceled),
        (json!({ "Delete": { "TableName": "pets", "Key": {} } }), ErrorKind::TransactionCanceled),
        (json!({ "Put": { "TableName": "pets", "Item": key("") } }), ErrorKind::Validation),
        (json!({ "Delete": { "TableName": "pets", "Key": key(&"k".repeat(2049)) } }), ErrorKind::Validation),
        (
            json!({ "Update": { "TableName": "pets", "Key": key("a"), "UpdateExpression": "REMOVE p" } }),
            ErrorKind::Validation,
        ),
    ] {
        let body = json!({ "TransactItems": [action] }).to_string();
        let envelope = Envelope::of_writes(WriteOperation::TransactWriteItems, body.as_bytes()).unwrap();
        let refused = Writes::new(WriteOperation::TransactWriteItems, envelope, &tables(), |_| true).err();
        assert_eq!(refused.map(|error| error.kind), Some(expected), "{body}");
    }
    for (key, expected) in [(json!({}), ErrorKind::TransactionCanceled), (key(""), ErrorKind::Validation)] {
        let body = json!({ "TransactItems": [{ "Get": { "TableName": "pets", "Key": key } }] }).to_string();
        let envelope = Envelope::of_reads(ReadOperation::TransactGetItems, body.as_bytes()).unwrap();
        let refused = Reads::new(ReadOperation::TransactGetItems, envelope, &tables()).err();
        assert_eq!(refused.map(|error| error.kind), Some(expected), "{body}");
    }
}
