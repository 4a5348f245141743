//! Translates the checker's calls to DynamoDB's requests, and the responses to the checker's answers.
//!
//! An item has the partition key `k`, and its number in `v`. Several calls together are a transaction.

use serde_json::{Value, json};
use starling_checker::{Answer, Call, Expected};
use starling_core::name::ObjectKey;

use super::sdk::Failure;

/// Every operation that [`request`] returns.
pub const OPERATIONS: [&str; 6] =
    ["GetItem", "PutItem", "DeleteItem", "UpdateItem", "TransactGetItems", "TransactWriteItems"];

pub fn create_table(name: &str) -> Value {
    json!({
        "TableName": name,
        "BillingMode": "PAY_PER_REQUEST",
        "KeySchema": [{"AttributeName": "k", "KeyType": "HASH"}],
        "AttributeDefinitions": [{"AttributeName": "k", "AttributeType": "S"}],
    })
}

/// Adds are left out, because a transaction does not return the sum that the checker needs.
pub fn is_transaction([(first_key, first), (second_key, second)]: &[(ObjectKey, Call); 2]) -> bool {
    let replaces = |call: Call| matches!(call, Call::Put { .. } | Call::Delete { .. });
    first_key != second_key && ([*first, *second] == [Call::Get; 2] || (replaces(*first) && replaces(*second)))
}

/// The operation, and its parameters.
pub fn request(calls: &[(ObjectKey, Call)]) -> (String, Value) {
    if let [(key, call)] = calls {
        let (verb, parameters) = action(key, *call);
        return (format!("{verb}Item"), parameters);
    }
    let actions = calls.iter().map(|(key, call)| action(key, *call));
    let items: Vec<Value> = actions.map(|(verb, parameters)| json!({verb: parameters})).collect();
    if calls[0].1 == Call::Get {
        return ("TransactGetItems".to_owned(), json!({"TransactItems": items}));
    }
    let token = format!("{:032x}", rand::random::<u128>());
    ("TransactWriteItems".to_owned(), json!({"TransactItems": items, "ClientRequestToken": token}))
}

/// One answer for each call.
pub fn answers(calls: &[(ObjectKey, Call)], result: &Result<Value, Failure>) -> Vec<Answer> {
    let answer = |at: usize| match (calls[at].1, result) {
        (Call::Get, Ok(response)) if calls.len() == 1 => found_in(response),
        (Call::Get, Ok(response)) => response["Responses"].get(at).map_or(Answer::Malformed, found_in),
        (Call::Add { .. }, Ok(response)) => number_in(&response["Attributes"]),
        (_, Ok(_)) => Answer::Done,
        (call, Err(failure)) => answer_for_failure(failure, call, at),
    };
    (0..calls.len()).map(answer).collect()
}

fn action(key: &ObjectKey, call: Call) -> (&'static str, Value) {
    let (table, name) = (key.bucket().as_str(), json!({"S": String::from_utf8_lossy(key.key())}));
    let mut by_key = json!({"TableName": table, "Key": {"k": name}});
    match call {
        Call::Get => ("Get", by_key),
        Call::Put { value, expected, .. } => {
            ("Put", with_condition(json!({"TableName": table, "Item": {"k": name, "v": number(value)}}), expected))
        }
        Call::Delete { expected } => ("Delete", with_condition(by_key, expected)),
        Call::Add { by, min, max } => {
            // The bounds apply to the sum, but a condition sees the old value. A missing item counts as 0.
            let (min, max) = (min.unwrap_or(i64::MIN), max.unwrap_or(i64::MAX));
            let or_missing = if (min..=max).contains(&by) { " OR attribute_not_exists(v)" } else { "" };
            let [low, high] = [min, max].map(|bound| number(bound.saturating_sub(by)));
            by_key["UpdateExpression"] = "ADD v :amount".into();
            by_key["ConditionExpression"] = format!("v BETWEEN :low AND :high{or_missing}").into();
            by_key["ExpressionAttributeValues"] = json!({":amount": number(by), ":low": low, ":high": high});
            by_key["ReturnValues"] = "UPDATED_NEW".into();
            ("Update", by_key)
        }
        Call::Acquire { .. } | Call::Renew { .. } | Call::Release { .. } => unreachable!("a table has no locks"),
    }
}

fn with_condition(mut request: Value, expected: Expected) -> Value {
    match expected {
        Expected::Anything => {}
        Expected::Absent => request["ConditionExpression"] = "attribute_not_exists(k)".into(),
        Expected::Value(value) => {
            request["ConditionExpression"] = "v = :seen".into();
            request["ExpressionAttributeValues"] = json!({":seen": number(value)});
        }
    }
    request
}

fn number(value: i64) -> Value {
    json!({"N": value.to_string()})
}

fn found_in(response: &Value) -> Answer {
    response.get("Item").map_or(Answer::Value(None), number_in)
}

fn number_in(item: &Value) -> Answer {
    item["v"]["N"].as_str().map_or(Answer::Malformed, |text| Answer::of_values([text]))
}

/// A failed condition is definite even after an unknown attempt, because a node must recognise the retry.
fn answer_for_failure(failure: &Failure, call: Call, at: usize) -> Answer {
    let is_unmet = |reason: &Value| reason["Code"] == "ConditionalCheckFailed";
    let reasons = &failure.body["CancellationReasons"];
    match failure.name.as_str() {
        "ConditionalCheckFailedException" => Answer::Rejected,
        name if !failure.is_retryable && name != "TransactionCanceledException" => Answer::Malformed,
        _ if is_unmet(&reasons[at]) => Answer::Rejected,
        _ if reasons.as_array().is_some_and(|all| all.iter().any(is_unmet)) => Answer::Failed,
        _ if failure.may_have_written && call != Call::Get => Answer::Unknown,
        _ => Answer::Failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELETE: Call = Call::Delete { expected: Expected::Absent };

    #[test]
    fn only_a_failed_condition_settles_an_earlier_unknown_attempt() {
        for (status, name, alone, after_unknown) in [
            (500, "InternalServerError", Answer::Unknown, Answer::Unknown),
            (503, "ServiceUnavailable", Answer::Failed, Answer::Unknown),
            (400, "ThrottlingException", Answer::Failed, Answer::Unknown),
            (400, "ConditionalCheckFailedException", Answer::Rejected, Answer::Rejected),
            (400, "ResourceNotFoundException", Answer::Malformed, Answer::Malformed),
        ] {
            let failure = Failure::of_response(status, json!({"__type": format!("namespace#{name}")}));
            assert_eq!(answer_for_failure(&failure, DELETE, 0), alone, "{name}");
            assert_eq!(
                answer_for_failure(&Failure { may_have_written: true, ..failure }, DELETE, 0),
                after_unknown,
                "{name}"
            );
        }
    }

    #[test]
    fn a_failed_condition_means_that_no_action_of_the_transaction_has_written() {
        let reasons = json!([{"Code": "None"}, {"Code": "ConditionalCheckFailed"}]);
        let body = json!({"__type": "namespace#TransactionCanceledException", "CancellationReasons": reasons});
        let failure = Failure { may_have_written: true, ..Failure::of_response(400, body) };
        assert_eq!([0, 1].map(|at| answer_for_failure(&failure, DELETE, at)), [Answer::Failed, Answer::Rejected]);
    }
}
