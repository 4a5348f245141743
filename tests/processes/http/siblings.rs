//! Keys with several values.

use starling_tests::{Cluster, PATIENT_NODES};

use super::{ALICE, VCLOCK};

const MULTIPART: [(&str, &str); 1] = [("Accept", "multipart/mixed, */*;q=0.5")];

#[tokio::test(flavor = "multi_thread")]
async fn siblings_are_listed_by_their_tags_and_replaced_by_a_write_with_their_context() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let http = cluster.http(1);
    http.put(ALICE, "figs").await.expect(204);
    let second = http.put(ALICE, "milk").await.expect(204);
    assert_eq!(second.header("X-Starling-Siblings"), "2");
    assert!(!second.headers.contains_key(VCLOCK), "this writer has not seen the other value");

    let choice = http.get(ALICE).await.expect(300);
    let text = choice.text();
    let mut values = Vec::new();
    for tag in text.strip_prefix("Siblings:\n").unwrap().lines() {
        let sibling = http.get(&format!("{ALICE}?vtag={tag}")).await.expect(200);
        assert_eq!((sibling.header("ETag"), sibling.header(VCLOCK)), (&*format!("\"{tag}\""), choice.header(VCLOCK)));
        values.push(sibling.text());
    }
    values.sort();
    assert_eq!(values, ["figs", "milk"]);
    http.get(&format!("{ALICE}?vtag=unknown")).await.expect(404);
    http.put(&format!("{ALICE}?returnbody=true"), "nuts").await.expect_saying(300, "Siblings:\n");

    let read = http.get(ALICE).await.expect(300);
    http.send("PUT", ALICE, &[(VCLOCK, read.header(VCLOCK))], "figs,milk,nuts").await.expect(204);
    assert_eq!(http.get(ALICE).await.expect(200).text(), "figs,milk,nuts");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_multipart_response_has_each_value_and_each_concurrent_delete() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let http = cluster.http(1);
    http.put(ALICE, "old").await.expect(204);
    http.delete(ALICE).await.expect(204);
    let described = [("Content-Type", "text/plain"), ("X-Riak-Meta-A", "b"), ("X-Riak-Index-C_bin", "d")];
    http.send("PUT", ALICE, &described, "figs\r\n\r\n--").await.expect(204);
    assert_eq!(http.send("GET", ALICE, &MULTIPART, "").await.status, 200, "a single value hides a tombstone");
    http.put(ALICE, "milk").await.expect(204);

    let read = http.send("GET", ALICE, &MULTIPART, "").await.expect(300);
    let (text, boundary) =
        (read.text(), read.header("Content-Type").strip_prefix("multipart/mixed; boundary=").unwrap());
    let parts = text.strip_suffix(&format!("\r\n--{boundary}--\r\n")).unwrap();
    let parts: Vec<_> = parts
        .split(&format!("\r\n--{boundary}\r\n"))
        .skip(1)
        .map(|part| part.split_once("\r\n\r\n").unwrap())
        .collect();
    assert!(text.starts_with("\r\n--") && !read.header(VCLOCK).is_empty() && !text.contains("Vclock"));
    assert_eq!(parts.iter().map(|(_, body)| *body).collect::<Vec<_>>(), ["figs\r\n\r\n--", "milk", ""]);
    let has = |part: usize, line: &str| parts[part].0.lines().any(|other| other == line);
    assert!(
        has(0, "Content-Type: text/plain") && has(0, "X-Riak-Meta-A: b") && has(0, "X-Riak-Index-C_bin: d"),
        "{text}"
    );
    assert!(
        has(1, "Content-Type: application/octet-stream") && has(1, r#"Link: </buckets/carts>; rel="up""#),
        "{text}"
    );
    assert_eq!([0, 1, 2].map(|part| has(part, "X-Riak-Deleted: true")), [false, false, true]);
    assert!(parts.iter().all(|(headers, _)| headers.contains("Last-Modified: ")));
    let unquoted = parts[1].0.lines().find_map(|line| line.strip_prefix("Etag: ")).unwrap();
    assert_eq!(http.get(&format!("{ALICE}?vtag={unquoted}")).await.expect(200).text(), "milk");
}
