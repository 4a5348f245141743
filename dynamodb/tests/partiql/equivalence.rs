//! Each statement has the effect and the result of the request that it stands for. The generators write both forms.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};
use starling_dynamodb::ErrorKind;

use super::{Server, all_rows};
use crate::keys::table;

const TEXTS: [&str; 4] = ["a", "ab", "b", "c"];

/// A piece of a statement and of an expression. In the expression, `:a` is the string `a`, and `:1` is the number 1.
#[derive(Debug, Clone)]
struct Both {
    statement: String,
    expression: String,
}

fn both(statement: impl Into<String>, expression: impl Into<String>) -> Both {
    Both { statement: statement.into(), expression: expression.into() }
}

/// `p` and `n` are numbers, and `s` and `t` are strings. `p` and `s` are the key.
fn value_for(attribute: &str) -> BoxedStrategy<Both> {
    match attribute {
        "p" | "n" => (0..4).prop_map(|number| both(format!("{number}"), format!(":{number}"))).boxed(),
        _ => select(&TEXTS[..]).prop_map(|text| both(format!("'{text}'"), format!(":{text}"))).boxed(),
    }
}

fn test() -> impl Strategy<Value = Both> {
    let of_attribute = |name: &'static str| {
        (0..9, select(&["=", "=", "<>", "<", "<=", ">", ">="][..]), vec(value_for(name), 2)).prop_map(
            move |(form, comparator, mut values)| {
                let Both { statement: one, expression: first } = values[0].clone();
                values.sort_by_key(|value| value.expression.clone());
                let [Both { statement: low, expression: from }, Both { statement: high, expression: to }] = &values[..]
                else {
                    unreachable!()
                };
                match form {
                    0 => both(format!("{one} {comparator} {name}"), format!("{first} {comparator} {name}")),
                    1 => both(format!("{name} BETWEEN {low} AND {high}"), format!("{name} BETWEEN {from} AND {to}")),
                    2 => both(format!("{name} IN [{high}, {low}]"), format!("{name} IN ({from}, {to})")),
                    3 => both(format!("{name} NOT IN ({one})"), format!("{name} <> {first}")),
                    4 if one.starts_with('\'') => {
                        both(format!("BEGINS_WITH(\"{name}\", {one})"), format!("begins_with({name}, {first})"))
                    }
                    5 => both(format!("{name} IS MISSING"), format!("attribute_not_exists({name})")),
                    _ => both(format!("{name} {comparator} {one}"), format!("{name} {comparator} {first}")),
                }
            },
        )
    };
    select(&["p", "p", "s", "s", "n", "t"][..]).prop_flat_map(of_attribute)
}

fn condition() -> impl Strategy<Value = Both> {
    test().prop_recursive(3, 8, 2, |inner| {
        (select(&["AND", "AND", "OR", "AND NOT"][..]), inner.clone(), inner).prop_map(|(word, left, right)| {
            both(
                format!("({} {word} {})", left.statement, right.statement),
                format!("({} {word} {})", left.expression, right.expression),
            )
        })
    })
}

fn change() -> impl Strategy<Value = Both> {
    select(vec![
        both("SET n = 3 SET t = 'b'", "SET n = :3, t = :b"),
        both("SET n = n + 1, t = s", "SET n = n + :1, t = s"),
        both("REMOVE t SET n = if_not_exists(n, 0) - 2", "SET n = if_not_exists(n, :0) - :2 REMOVE t"),
        both("SET l = list_append(if_not_exists(l, [1]), [1])", "SET l = list_append(if_not_exists(l, :list), :list)"),
        both("SET m = set_add(m, <<1>>) REMOVE n", "ADD m :set REMOVE n"),
        both("SET m = SET_DELETE(m, <<1>>)", "DELETE m :set"),
    ])
}

fn key() -> impl Strategy<Value = (i32, &'static str)> {
    (0..4, select(&TEXTS[..]))
}

fn items() -> impl Strategy<Value = Vec<Value>> {
    let item = (key(), option::of(0..4), option::of(select(&TEXTS[..]))).prop_map(|((p, s), n, t)| {
        let mut item = key_json(p, s);
        n.into_iter().for_each(|n: i32| item["n"] = json!({ "N": n.to_string() }));
        t.into_iter().for_each(|t| item["t"] = json!({ "S": t }));
        item
    });
    vec(item, 0..24)
}

fn filled(items: Vec<Value>) -> Server {
    let mut server = Server::new(table(&["N", "S"]));
    for item in items {
        server.call("PutItem", json!({ "Item": item })).expect("the item is valid");
    }
    server
}

fn key_json(p: i32, s: &str) -> Value {
    json!({ "p": { "N": p.to_string() }, "s": { "S": s } })
}

/// Defines the placeholders that the request's expressions use.
fn with_values(mut request: Value) -> Value {
    let text = request.to_string();
    let words = text.split(|character: char| !character.is_alphanumeric() && character != ':');
    for name in words.filter_map(|word| word.strip_prefix(':')).filter(|name| !name.is_empty()) {
        request["ExpressionAttributeValues"][format!(":{name}")] = match name {
            "list" => json!({ "L": [{ "N": "1" }] }),
            "set" => json!({ "NS": ["1"] }),
            _ if TEXTS.contains(&name) => json!({ "S": name }),
            _ => json!({ "N": name }),
        };
    }
    request
}

fn scan(server: &mut Server, filter: &str) -> Vec<Value> {
    let response = server.call("Scan", with_values(json!({ "FilterExpression": filter }))).expect("the scan is valid");
    response["Items"].as_array().expect("the items are a list").clone()
}

/// Runs a statement and a request on equal tables. Returns the kinds of their errors.
fn compare(mut server: Server, statement: &str, operation: &str, request: Value) -> [Option<ErrorKind>; 2] {
    let mut other = server.clone();
    let of_statement = server.call("ExecuteStatement", json!({ "Statement": statement }));
    let of_request = other.call(operation, with_values(request));
    assert_eq!(server.items, other.items, "{statement}");
    if let (Ok(of_statement), Ok(of_request)) = (&of_statement, &of_request) {
        assert_eq!(of_statement["Items"][0], of_request["Attributes"], "{statement}");
    }
    [of_statement, of_request].map(|result| result.err().map(|error| error.kind))
}

proptest! {
    #[test]
    fn a_select_finds_the_items_of_a_filtered_scan(items in items(), condition in condition(), limit in 1..30_usize) {
        let mut server = filled(items);
        let rows = all_rows(&mut server, &format!("SELECT * FROM pets WHERE {}", condition.statement), limit);
        prop_assert_eq!(rows, scan(&mut server, &condition.expression));
    }

    #[test]
    fn a_select_that_names_its_partitions_never_scans_and_keeps_its_order(
        items in items(),
        condition in condition(),
        partitions in [0..4, 0..4],
        descends in any::<[bool; 2]>(),
        limit in 1..30_usize,
    ) {
        let mut server = filled(items);
        let [one, other] = partitions;
        let [of_p, of_s] = descends.map(|descends| if descends { "DESC" } else { "ASC" });
        let statement =
            format!("SELECT * FROM pets WHERE {} AND (p = {one} OR p = {other}) ORDER BY p {of_p}, s {of_s}", condition.statement);
        let rows = all_rows(&mut server, &statement, limit);
        prop_assert!(server.requests.iter().all(|(operation, _)| *operation != "Scan"));
        let mut expected = scan(&mut server, &format!("{} AND p IN (:{one}, :{other})", condition.expression));
        for (name, tag, descends) in [("s", "S", descends[1]), ("p", "N", descends[0])] {
            expected.sort_by(|left, right| {
                let order = left[name][tag].as_str().cmp(&right[name][tag].as_str());
                if descends { order.reverse() } else { order }
            });
        }
        prop_assert_eq!(rows, expected);
    }

    #[test]
    fn an_update_is_a_conditional_update_of_an_existing_item(
        items in items(),
        (p, s) in key(),
        change in change(),
        condition in condition(),
        (clause, values) in select(&[("ALL OLD", "ALL_OLD"), ("ALL NEW", "ALL_NEW"), ("MODIFIED OLD", "UPDATED_OLD"), ("MODIFIED NEW", "UPDATED_NEW")][..]),
    ) {
        let statement =
            format!("UPDATE pets {} WHERE p = {p} AND s = '{s}' AND {} RETURNING {clause} *", change.statement, condition.statement);
        let condition = format!("attribute_exists(p) AND {}", condition.expression);
        let request = json!({
            "Key": key_json(p, s), "UpdateExpression": change.expression, "ConditionExpression": condition, "ReturnValues": values,
        });
        let [of_statement, of_request] = compare(filled(items), &statement, "UpdateItem", request);
        prop_assert_eq!(of_statement, of_request);
    }

    #[test]
    fn a_delete_is_a_conditional_delete_that_succeeds_without_an_item(items in items(), (p, s) in key(), condition in condition()) {
        let statement = format!("DELETE FROM pets WHERE s = '{s}' AND {p} = p AND {} RETURNING ALL OLD *", condition.statement);
        let condition = format!("attribute_not_exists(p) OR {}", condition.expression);
        let request = json!({ "Key": key_json(p, s), "ConditionExpression": condition, "ReturnValues": "ALL_OLD" });
        let [of_statement, of_request] = compare(filled(items), &statement, "DeleteItem", request);
        prop_assert_eq!(of_statement, of_request);
    }

    #[test]
    fn an_insert_is_a_put_of_a_missing_item(items in items(), (p, s) in key(), text in ".*") {
        let statement = format!("INSERT INTO pets VALUE {{'p': {p}, 's': '{s}', 't': '{}'}}", text.replace('\'', "''"));
        let mut server = filled(items);
        let mut other = server.clone();
        let mut item = key_json(p, s);
        item["t"] = json!({ "S": text });
        let of_statement = server.call("ExecuteStatement", json!({ "Statement": statement }));
        let of_request = other.call("PutItem", json!({ "Item": item, "ConditionExpression": "attribute_not_exists(p)" }));
        prop_assert_eq!(server.items, other.items);
        prop_assert_eq!(of_statement.err().map(|error| error.kind), of_request.err().map(|_| ErrorKind::DuplicateItem));
    }
}
