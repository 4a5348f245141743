//! Expressions and legacy parameters, evaluated against one item.

use proptest::prelude::*;
use serde_json::{Value as Json, json};
use starling_core::codec;
use starling_dynamodb::expression::{Condition, KeyTest, Standalone, Update};
use starling_dynamodb::value::{Item, Number, Value};
use starling_dynamodb::{ErrorKind, Result};

const CONDITION: &str = "ConditionExpression";
const KEY: &str = "KeyConditionExpression";
const PROJECTION: &str = "ProjectionExpression";
const UPDATE: &str = "UpdateExpression";

fn item_of(json: Json) -> Item {
    Item::parse(json.to_string().as_bytes()).expect("a valid item")
}

fn list(numbers: &[u8]) -> Json {
    json!({"L": numbers.iter().map(|number| json!({"N": number.to_string()})).collect::<Vec<_>>()})
}

fn item() -> Item {
    item_of(json!({
        "n": {"N": "1"}, "s": {"S": "é𝄞"}, "b": {"B": "AP8B"}, "ns": {"NS": ["1", "2"]}, "l": list(&[7, 8, 9]),
        "m": {"M": {"x": {"N": "2"}, "y": {"NULL": true}}},
    }))
}

fn parse(request: &Json) -> Result<Standalone> {
    Standalone::parse(request.to_string().as_bytes())
}

/// Defines the placeholders that the expression uses.
fn expression(parameter: &str, text: &str) -> Result<Standalone> {
    let values = json!({
        ":1": {"N": "1.0"}, ":2": {"N": "2"}, ":3": {"N": "3"}, ":s": {"S": "é"}, ":b": {"B": "/wE="}, ":l": list(&[1]),
        ":ns": {"NS": ["2", "1"]}, ":more": {"NS": ["2", "3"]}, ":type": {"S": "NULL"},
    });
    let mut request = json!({parameter: text});
    for (name, value) in values.as_object().expect("an object").iter().filter(|(name, _)| text.contains(name.as_str()))
    {
        request["ExpressionAttributeValues"][name] = value.clone();
    }
    parse(&request)
}

fn holds(parsed: Result<Standalone>) -> bool {
    let bytes = codec::encode(&parsed.expect("a valid request").condition.expect("a condition"));
    codec::decode::<Condition>(&bytes, bytes.len(), "a condition").expect("it was encoded").holds(&item())
}

fn updated(parsed: Result<Standalone>) -> Result<Item> {
    let bytes = codec::encode(&parsed.expect("a valid request").update);
    codec::decode::<Update>(&bytes, bytes.len(), "an update").expect("it was encoded").apply(&item())
}

#[test]
fn conditions_compare_by_type_and_value() {
    for text in [
        "n = :1 and ns = :ns and n < m.x and l[2] >= l[1]",
        "absent <> :1 AND s <> :1 AND NOT absent < :1",
        "n between :1 and :2 AND (n) IN (:s, :1)",
        "size(s) = :3 AND size (b) = :3 AND size(m) = size(:ns)",
        "contains(s, :s) AND contains(b, :b) AND contains(ns, :2) AND contains(:l, n)",
        "begins_with(s, :s) AND attribute_type(m.y, :type) AND attribute_exists(m.y) AND attribute_not_exists(l.x)",
        "n = :1 OR n = :2 AND n = :3",
    ] {
        assert!(holds(expression(CONDITION, text)), "{text}");
    }
    for text in ["x = y", "s > :1", "size(n) < :3", "contains(ns, :ns)", "begins_with(b, :b)", "NOT n = :1 AND n = :2"]
    {
        assert!(!holds(expression(CONDITION, text)), "{text}");
    }
}

#[test]
fn an_expression_that_is_wrong_for_every_item_is_refused_without_an_item() {
    for (parameter, text, phrase) in [
        (CONDITION, " ", "empty"),
        (CONDITION, "n = €", "Syntax error at character 5"),
        (CONDITION, "(n = :1", "Syntax error"),
        (CONDITION, "n = :1)", "Syntax error"),
        (CONDITION, "((n = :1))", "redundant parentheses"),
        (CONDITION, "m.Status = :1", "reserved keyword: Status"),
        (CONDITION, "#x = :1", "not defined"),
        (CONDITION, "n = n", "distinct"),
        (CONDITION, "n < :l", "operand type: L"),
        (CONDITION, "begins_with(s, :1)", "operand type: N"),
        (CONDITION, "BEGINS_WITH(s, :s)", "function name"),
        (CONDITION, "contains(s)", "number of operands"),
        (CONDITION, "attribute_type(s, :s)", "type name"),
        (CONDITION, "n BETWEEN :2 AND :1", "upper bound"),
        (CONDITION, "n BETWEEN :1 AND :s", "same data type"),
        (UPDATE, "SET a = :1 SET b = :1", "once"),
        (UPDATE, "SET m.x = :1, n = :1 REMOVE m", "overlap"),
        (UPDATE, "SET n = n + n + n", "Syntax error"),
        (UPDATE, "SET n = n + :s", "operand type: S"),
        (UPDATE, "ADD l :l", "operand type: L"),
        (PROJECTION, "m.x, m[0]", "conflict"),
        (KEY, "a = :1 OR b = :1", "OR"),
        (KEY, "a <> :1", "<>"),
        (KEY, "a > :1 AND a < :2", "one condition"),
        (KEY, "a.b = :1", "nested"),
    ] {
        let error = expression(parameter, text).unwrap_err();
        assert!(error.kind == ErrorKind::Validation && error.message.contains(phrase), "{text}: {error}");
    }
}

#[test]
fn every_action_of_an_update_reads_the_old_item() {
    for (text, name, expected) in [
        ("set n = :3, x = n - :3", "x", json!({"N": "-2"})),
        ("SET x = if_not_exists(x, :2) + if_not_exists(n, absent)", "x", json!({"N": "3"})),
        ("SET l = list_append(:l, list_append(l, :l))", "l", list(&[1, 7, 8, 9, 1])),
        ("REMOVE l[0], l[2], l[3] SET l[9] = :3, l[5] = :2, l[1] = :1", "l", list(&[1, 2, 3])),
        ("ADD m.x :1, m.z :1 REMOVE m.y", "m", json!({"M": {"x": {"N": "3"}, "z": {"N": "1"}}})),
        ("ADD ns :more", "ns", json!({"NS": ["1", "2", "3"]})),
        ("DELETE ns :more, absent :more", "ns", json!({"NS": ["1"]})),
        ("DELETE ns :ns", "ns", Json::Null),
    ] {
        let new: Json = serde_json::from_slice(&updated(expression(UPDATE, text)).unwrap().to_json()).unwrap();
        assert_eq!(new[name], expected, "{text}");
    }
}

#[test]
fn an_update_that_does_not_fit_the_item_is_refused() {
    for text in
        ["SET x.y = :1", "REMOVE x.y", "SET m[0] = :1", "SET x = y", "SET n = s + n", "ADD s :1", "DELETE n :ns"]
    {
        assert_eq!(updated(expression(UPDATE, text)).unwrap_err().kind, ErrorKind::Validation, "{text}");
    }
}

#[test]
fn projections_and_return_values_keep_only_the_named_parts() {
    let (paths, expected) =
        ("l[2], m.x, l[0], l[7], absent", item_of(json!({"l": list(&[7, 9]), "m": {"M": {"x": {"N": "2"}}}})));
    assert_eq!(expression(PROJECTION, paths).unwrap().projection.unwrap().apply(&item()), expected);
    assert_eq!(expression(UPDATE, &format!("REMOVE {paths}")).unwrap().update.updated_old(&item()), expected);
}

#[test]
fn a_key_condition_may_be_mirrored_or_legacy() {
    let one = Value::Number(Number::from(1));
    let expected = [("a".to_owned(), KeyTest::Equal(one.clone())), ("b".to_owned(), KeyTest::Greater(one))];
    assert_eq!(expression(KEY, "((a = :1) AND (:1 < b))").unwrap().key_conditions, expected);
    let test = |operator: &str| json!({"ComparisonOperator": operator, "AttributeValueList": [{"N": "1"}]});
    let legacy = json!({"KeyConditions": {"b": test("GT"), "a": test("EQ")}, PROJECTION: "a"});
    assert_eq!(parse(&legacy).unwrap().key_conditions, expected);
}

#[test]
fn legacy_parameters_test_and_change_top_level_attributes() {
    let expected = json!({"n": {"Value": {"N": "2"}}, "m.x": {"Exists": false}});
    assert!(!holds(parse(&json!({"Expected": expected}))));
    assert!(holds(parse(&json!({"Expected": expected, "ConditionalOperator": "OR"}))));
    let new = updated(parse(&json!({"AttributeUpdates": {"l": {"Action": "ADD", "Value": list(&[1])}}})));
    assert_eq!(new, updated(expression(UPDATE, "SET l = list_append(l, :l)")));
    assert!(!parse(&json!({"AttributeUpdates": {"n": {"Action": "DELETE"}}})).unwrap().update.creates_item());
}

#[test]
fn an_update_that_only_removes_creates_no_item() {
    for (text, creates) in
        [("REMOVE n", false), ("REMOVE n DELETE ns :ns", false), ("REMOVE n SET a = :1", true), ("ADD n :1", true)]
    {
        assert_eq!(expression(UPDATE, text).unwrap().update.creates_item(), creates, "{text}");
    }
    assert!(Update::default().creates_item());
}

#[test]
fn contradictory_and_unused_parameters_are_refused() {
    for request in [
        json!({"Expected": {"n": {"Exists": false}}, UPDATE: "REMOVE n"}),
        json!({"Expected": {"n": {"Exists": true}}}),
        json!({"ScanFilter": {"n": {"ComparisonOperator": "EQ"}}}),
        json!({"ConditionalOperator": "OR"}),
        json!({"AttributesToGet": ["a", "a"]}),
        json!({PROJECTION: "a", "ExpressionAttributeNames": {"#a": "a"}}),
        json!({PROJECTION: "a, #a", "ExpressionAttributeNames": {"#a": "a"}}),
        json!({PROJECTION: "a", "ExpressionAttributeNames": {}}),
    ] {
        assert_eq!(parse(&request).unwrap_err().kind, ErrorKind::Validation, "{request}");
    }
}

#[test]
fn an_expression_has_at_most_300_operators_and_functions() {
    let tests = format!("{}size(s) = :3", "n = :1 OR ".repeat(149));
    let sums = Vec::from_iter((0..300).map(|at| format!("a{at}=n+:1"))).join(",");
    for (parameter, at_limit, too_long) in [
        (CONDITION, tests.clone(), format!("NOT {tests}")),
        (UPDATE, format!("SET {sums}, b = n"), format!("SET {sums}, b = if_not_exists(b, n)")),
    ] {
        assert!(expression(parameter, &at_limit).is_ok(), "{parameter}");
        assert!(expression(parameter, &too_long).unwrap_err().message.contains("too many operators"), "{parameter}");
    }
}

#[test]
fn deep_nesting_does_not_overflow_the_stack() {
    assert!(holds(expression(CONDITION, &format!("{}n = :1{}", "NOT(".repeat(298), ")".repeat(298)))));
    assert!(expression(CONDITION, &"(".repeat(4096)).is_err());
    assert!(expression(UPDATE, &format!("SET a = {}", "(".repeat(4000))).is_err());
}

#[test]
fn a_large_name_or_value_is_encoded_once_however_often_it_is_mentioned() {
    let actions: Vec<_> = (0..150).map(|at| format!("a{at}=if_not_exists(#n,:v)")).collect();
    let request = json!({
        UPDATE: format!("SET {}", actions.join(",")),
        "ExpressionAttributeNames": {"#n": "n".repeat(50_000)},
        "ExpressionAttributeValues": {":v": {"S": "v".repeat(300_000)}},
    });
    let update = parse(&request).unwrap().update;
    assert!(codec::encode(&update).len() < 360_000);
    assert!(update.apply(&item()).unwrap_err().message.contains("Item size"));
}

#[test]
fn conditions_and_updates_keep_their_encoding() {
    let condition = expression(CONDITION, "NOT a[5] < :1").unwrap().condition.unwrap();
    let symbols: &[u8] = b"\x01\x01a\x01\x09{\"N\":\"1\"}";
    assert_eq!(codec::encode(&condition), [symbols, &[2, 0, 1, 0, 1, 1, 5, 2, 1, 0, 0, 1, 2]].concat());
    let update = expression(UPDATE, "SET a = a - :1").unwrap().update;
    assert_eq!(codec::encode(&update), [symbols, &[1, 0, 0, 0, 3, 1, 0, 0, 0, 0, 5]].concat());
}

/// Conditions with their results.
fn conditions() -> impl Strategy<Value = (String, bool)> {
    let tests = any::<bool>().prop_map(|result| (String::from(if result { "n = :1" } else { "n = :2" }), result));
    tests.prop_recursive(3, 27, 3, |inner| {
        (inner.clone(), inner.clone(), inner, any::<bool>()).prop_map(|((a, x), (b, y), (c, z), or_first)| {
            if or_first {
                (format!("({a} OR NOT {b} AND {c})"), x || (!y && z))
            } else {
                (format!("(NOT {a} AND {b} OR {c})"), (!x && y) || z)
            }
        })
    })
}

proptest! {
    #[test]
    fn connectives_have_the_usual_precedence((text, result) in conditions()) {
        prop_assert_eq!(holds(expression(CONDITION, &text)), result);
    }

    #[test]
    fn any_text_is_parsed_or_refused_as_invalid(text in r"(SET |NOT | AND |size\(|:1|\[0\]|[nlm#().,=<+ ]|.){0,12}") {
        for parameter in [CONDITION, KEY, PROJECTION, UPDATE] {
            let error = expression(parameter, &text).and_then(|parsed| parsed.update.apply(&item())).err();
            prop_assert!(error.is_none_or(|error| error.kind == ErrorKind::Validation));
        }
    }
}
