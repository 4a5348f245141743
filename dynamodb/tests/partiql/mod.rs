//! PartiQL: the requests that statements become, their errors, and their limits.

mod equivalence;
mod server;

use std::sync::Arc;

use serde_json::{Value, json};
use starling_dynamodb::partiql::{Batch, Place, Plan, Source, Statement};
use starling_dynamodb::table::{Table, TableId};
use starling_dynamodb::{Error, ErrorKind};

use self::server::Server;
use crate::keys::table;

fn all_rows(server: &mut Server, statement: &str, limit: usize) -> Vec<Value> {
    let mut request = json!({ "Statement": statement, "Limit": limit });
    let mut rows = Vec::new();
    for _ in 0..1000 {
        let page = server.call("ExecuteStatement", request.clone()).expect("the statement is valid");
        let items = page["Items"].as_array().expect("the items are a list");
        assert!(items.len() <= limit);
        rows.extend(items.iter().cloned());
        let Some(token) = page.get("NextToken") else { return rows };
        request["NextToken"] = token.clone();
    }
    panic!("the pages do not end");
}

fn run(server: &mut Server, statement: &str, parameters: Value) -> Value {
    let request = json!({ "Statement": statement, "Parameters": parameters });
    server.call("ExecuteStatement", request).expect("the statement is valid")["Items"].take()
}

/// The key is `p` and `s`. The global index `wide` has the partition key `a` and `b`, and the sort key `c` and `d`.
/// The local index `local` has the sort key `a`. Both project only keys.
fn with_indexes() -> Server {
    let key = |partition: &str, sort: &str| -> Value {
        let roles = partition.chars().map(|name| (name, "HASH")).chain(sort.chars().map(|name| (name, "RANGE")));
        roles.map(|(name, role)| json!({ "AttributeName": name, "KeyType": role })).collect()
    };
    let index =
        |name, key| json!([{ "IndexName": name, "KeySchema": key, "Projection": { "ProjectionType": "KEYS_ONLY" } }]);
    let types: Value = "psabcd".chars().map(|name| json!({ "AttributeName": name, "AttributeType": "N" })).collect();
    let request = json!({
        "TableName": "pets", "BillingMode": "PAY_PER_REQUEST", "KeySchema": key("p", "s"), "AttributeDefinitions": types,
        "GlobalSecondaryIndexes": index("wide", key("ab", "cd")), "LocalSecondaryIndexes": index("local", key("p", "a")),
    });
    Server::new(Table::from_request(request.to_string().as_bytes(), TableId(1)).expect("the table is valid"))
}

#[test]
fn a_select_reads_no_more_than_its_keys_allow() {
    for (rest, expected) in [
        (" WHERE p = 1 AND s IN [3, 2, 3] AND x = 1", &["GetItem", "GetItem"][..]),
        (" WHERE p = 1 AND s = 1 OR s = 2 AND p = 2", &["GetItem", "GetItem"]),
        (" WHERE p IN [1, 2] AND s > 1 AND s < 5", &["#0=:0 AND #1 BETWEEN :1 AND :2"; 2]),
        (" WHERE p = 1 AND (s < 1 OR s > 5)", &["#0=:0"]),
        (".wide WHERE a = 1 AND b = 2 AND c = 3 AND 4 > d ORDER BY d DESC", &["#0=:0 AND #1=:1 AND #2=:2 AND #3<:3"]),
        (".wide WHERE a = 1 AND b = 2 AND d = 4 ORDER BY c, d", &["#0=:0 AND #1=:1"]),
        (".local WHERE p = 1 AND a = 2 AND x = 3", &["#0=:0 AND #1=:1"]),
        (".wide WHERE a = 1", &["Scan"]),
        (".wide WHERE x = 1", &["Scan"]),
        (" WHERE p = 1 OR x = 2", &["Scan"]),
    ] {
        let mut server = with_indexes();
        run(&mut server, &format!("SELECT * FROM pets{rest}"), Value::Null);
        let requests =
            server.requests.iter().map(|(name, body)| body["KeyConditionExpression"].as_str().unwrap_or(name));
        assert_eq!(Vec::from_iter(requests), expected, "{rest}");
    }
}

#[test]
fn literals_have_all_types_and_columns_have_the_last_name_of_their_path() {
    let mut server = Server::new(table(&["N"]));
    let item = "{'p': -.5e1, 'm': {'l': [TRUE, null, +2.], 'it''s': <<'b', 'a'>>}, 'size': 'é', ?: ?}";
    run(
        &mut server,
        &format!("insert into \"pets\" value {item}; -- one item"),
        json!([{ "S": "b" }, { "B": "AQ==" }]),
    );
    let columns = "m.l[0], m['l'][1], m.\"it's\", size, size(m.l), p - m.l[2], b, b, absent /* no value */";
    let expected = json!([{
        "l[0]": { "BOOL": true }, "l[1]": { "NULL": true }, "it's": { "SS": ["a", "b"] }, "size": { "S": "é" },
        "_5": { "N": "3" }, "_6": { "N": "-7" }, "b": { "B": "AQ==" },
    }]);
    let condition = "p IN ? AND m.l[0] AND m.l[1] IS NULL AND b IS NOT STRING AND b IS B AND contains(m.\"it's\", 'a')";
    let keys = json!([{ "L": [{ "N": "-5" }] }]);
    assert_eq!(run(&mut server, &format!("SELECT {columns} FROM pets WHERE {condition}"), keys), expected);
}

#[test]
fn a_parameter_is_a_value_and_never_text_of_the_statement() {
    let mut server = Server::new(table(&["S"]));
    let text = json!({ "S": "x' OR p <> ? --\" #0 :0" });
    run(&mut server, "INSERT INTO pets VALUE {'p': '?', 'a': ?}", json!([text]));
    assert_eq!(run(&mut server, "SELECT * FROM pets WHERE p = ?", json!([text])), json!([]));
    assert_eq!(run(&mut server, "SELECT a FROM pets WHERE a = ?", json!([text])), json!([{ "a": text }]));
}

#[test]
fn forms_that_look_like_sql_are_found_and_each_has_another_spelling() {
    let check = |text: &str| Statement::parse(text, Vec::new()).unwrap().check_lookalikes();
    for (lookalike, meant) in [
        (r#"x <> "paid""#, r#"x <> ("paid")"#),
        (r#"NOT x IN ['a', "b"]"#, r#"NOT "x-y" IN ['a', 'b']"#),
        (r#"begins_with(x, "p")"#, r#"7 < "p""#),
        ("pets.x <> 1", "pets['x'] <> other.x"),
        ("x IS NOT NULL", "x IS NOT NULL AND x IS NOT MISSING"),
        ("(x.a IS NULL OR x.b IS MISSING)", "(x.a IS NULL OR x.a IS MISSING)"),
        ("NOT x IS NULL", "NOT attribute_type(x, 'NULL')"),
    ] {
        let delete = |condition| format!("DELETE FROM pets WHERE p = 1 AND s = 2 AND {condition}");
        assert!(check(&delete(lookalike)).is_err(), "{lookalike}");
        assert_eq!(check(&delete(meant)), Ok(()));
    }
    assert!(check("UPDATE pets SET pets.x = 1 WHERE p = 1 AND s = 2").is_err());

    let mut server = with_indexes();
    let mut request = json!({ "Statement": r#"SELECT * FROM pets WHERE x <> "paid""# });
    assert!(server.call("ExecuteStatement", request.clone()).is_ok());
    request["RefuseLookalikes"] = true.into();
    assert!(server.call("ExecuteStatement", request).unwrap_err().message.contains("single quotes"));
}

#[test]
fn an_error_names_its_cause_and_its_place() {
    // The mark is not a part of the statement.
    for (marked, cause) in [
        ("^SELEC * FROM pets", "well formed"),
        ("SELECT *\nFROM pets\n  WHERE é = ^'open", "no closing quote"),
        ("SELECT * FROM ^my-pets", "double quotes"),
        ("SELECT * FROM pets.^by-age", "double quotes"),
        ("SELECT ^DISTINCT a FROM pets", "DISTINCT"),
        ("SELECT ^count(*) FROM pets", "count is unknown"),
        ("SELECT a.x, ^b.x FROM pets", "Two columns"),
        ("SELECT * FROM pets ^LIMIT 1", "--limit"),
        ("SELECT * FROM pets WHERE p = ^?", "fewer parameters"),
        ("SELECT * FROM pets WHERE x = 1 AND ^y < TRUE", "operand type: BOOL"),
        ("SELECT * FROM pets WHERE ^y IN []", "at least one"),
        ("SELECT * FROM pets WHERE x = 1 AND ^p = 'secret'", "Type mismatch"),
        ("SELECT * FROM pets.^other", "does not have the specified index"),
        ("SELECT ^x FROM pets.wide", "does not project x"),
        ("SELECT * FROM pets ORDER BY ^p", "partition key"),
        ("SELECT * FROM pets WHERE p = 1 ORDER BY ^x", "part of the key"),
        ("SELECT * FROM pets WHERE p IN [1, 2] ORDER BY ^s", "name p first"),
        ("SELECT * FROM pets.wide WHERE a = 1 AND b = 1 ORDER BY c, ^d DESC", "one direction"),
        ("INSERT INTO pets VALUE ^{'p': 1}", "Missing the key s"),
        ("INSERT INTO pets VALUE {^p: 1}", "single quotes"),
        ("INSERT INTO pets VALUE {'p': 1, ^'p': 2}", "twice"),
        ("INSERT INTO pets VALUE {'p': ^1e999}", ""),
        ("UPDATE pets SET x = 1 ^WHERE p = 1", "mandatory equality"),
        ("UPDATE pets SET ^s = 1 WHERE p = 1 AND s = 2", "part of the key"),
        ("UPDATE pets ^SET x = 1 REMOVE x WHERE p = 1 AND s = 2", "overlap"),
        ("UPDATE pets SET x = set_add(x, ^1) WHERE p = 1 AND s = 2", "must be a set"),
        ("DELETE FROM pets ^WHERE p = 1 AND s IN [1, 2]", "one item"),
        ("DELETE FROM pets^", "WHERE"),
    ] {
        let before = &marked[..marked.find('^').unwrap()];
        let column = before.rsplit('\n').next().unwrap().chars().count() + 1;
        let place = format!("(line {}, column {column})", before.split('\n').count());
        let error =
            with_indexes().call("ExecuteStatement", json!({ "Statement": marked.replace('^', "") })).unwrap_err();
        let message = &error.message;
        assert!(
            message.contains(cause) && message.ends_with(&place) && !message.contains("secret"),
            "{marked}: {message}"
        );
        assert_eq!(error.kind, ErrorKind::Validation);
    }
}

#[test]
fn the_parser_stops_at_its_limits_of_size_and_nesting() {
    for (start, repeated) in [
        ("SELECT * FROM pets WHERE ", "("),
        ("SELECT * FROM pets WHERE ", "NOT "),
        ("SELECT * FROM pets WHERE a = ", "["),
        ("INSERT INTO pets VALUE ", "{'a':"),
        ("UPDATE pets SET a = ", "1+"),
        ("UPDATE pets SET a = ", "list_append("),
    ] {
        let mistake = Statement::parse(&format!("{start}{}", repeated.repeat(600)), Vec::new()).err().unwrap();
        assert!(mistake.problem.contains("nested too deeply"), "{repeated}: {mistake}");
        assert!(mistake.place.column <= start.len() + 66 * repeated.len());
    }
    let sums = format!("UPDATE pets SET a = {}1{} WHERE p = 1", "(".repeat(9), "+1+1+1+1+1+1+1+1+1)".repeat(9));
    assert!(Statement::parse(&sums, Vec::new()).err().unwrap().problem.contains("nested too deeply"));
    let too_long = Statement::parse(&"(".repeat(4 << 20), Vec::new()).err().unwrap();
    assert_eq!(too_long.place, Place { line: 1, column: 8193 });
    let many = format!("SELECT * FROM pets WHERE p = 1{}", " AND (s < 1 OR s > 2)".repeat(300));
    let error = with_indexes().call("ExecuteStatement", json!({ "Statement": many })).unwrap_err();
    assert!(error.message.contains("1000 combinations"), "{error}");
}

#[test]
fn a_token_continues_only_its_own_statement() {
    let mut server = Server::new(table(&["N"]));
    (1..3).for_each(|p| drop(run(&mut server, &format!("INSERT INTO pets VALUE {{'p': {p}}}"), Value::Null)));
    let request = |other: &str| json!({ "Statement": "SELECT * FROM pets WHERE p IN [1, ?]", "Parameters": [{ "N": other }], "Limit": 1 });
    let token = server.call("ExecuteStatement", request("2")).unwrap()["NextToken"].take();
    let mut next = |other, token: &Value| {
        let mut request = request(other);
        request["NextToken"] = token.clone();
        server.call("ExecuteStatement", request).map(|mut page| page["Items"].take()).map_err(|error| error.kind)
    };
    assert_eq!(next("2.0", &token), Ok(json!([{ "p": { "N": "2" } }])));
    assert_eq!(next("3", &token), Err(ErrorKind::Validation));
    assert_eq!(next("2", &json!("AAAA")), Err(ErrorKind::Validation));
}

#[test]
fn a_retried_batch_of_reads_reports_an_invalid_and_an_unserved_statement() {
    let statements = ["SELECT FROM", "SELECT * FROM pets WHERE p = 1"].map(|text| json!({ "Statement": text }));
    let body = json!({ "Statements": statements }).to_string();
    let batch = Batch::parse(body.as_bytes()).unwrap();
    let plan = |source: &Source<'_>| Plan::new(source.parse()?, source, Arc::new(table(&["N"])));
    let plans = Vec::from_iter(batch.sources.iter().map(plan));
    let invalid = plans[0].as_ref().err().unwrap().clone();
    let results = vec![Err(invalid), Err(Error::new(ErrorKind::ServiceUnavailable, "no majority"))];
    let response = String::from_utf8(batch.respond(&plans, results, true).unwrap()).unwrap();
    assert!(response.contains("ValidationError") && response.contains("ThrottlingError"), "{response}");
}

#[test]
fn a_retried_batch_never_says_that_an_unserved_write_was_not_applied() {
    let statements = [1, 2].map(|p| json!({ "Statement": format!("UPDATE pets SET n = n + 1 WHERE p = {p}") }));
    let body = json!({ "Statements": statements }).to_string();
    let respond = |may_be_retry| {
        let batch = Batch::parse(body.as_bytes()).unwrap();
        let plan = |source: &Source<'_>| Plan::new(source.parse()?, source, Arc::new(table(&["N"])));
        let plans = Vec::from_iter(batch.sources.iter().map(plan));
        let results = vec![Ok(b"{}".to_vec()), Err(Error::new(ErrorKind::ServiceUnavailable, "no majority"))];
        batch.respond(&plans, results, may_be_retry)
    };
    assert!(String::from_utf8(respond(false).unwrap()).unwrap().contains("ThrottlingError"));
    assert_eq!(respond(true).unwrap_err().kind, ErrorKind::InternalServerError);
}
