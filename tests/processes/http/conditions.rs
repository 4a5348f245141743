//! Conditional requests.

use futures::future::join_all;
use starling_tests::{Cluster, PATIENT_NODES};

use super::{ALICE, VCLOCK};

const LONG_AGO: &str = "Sun, 06 Nov 1994 08:49:37 GMT";

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_has_the_value_gets_304() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let http = cluster.http(1);
    http.put(ALICE, "figs").await.expect(204);
    let read = http.get(ALICE).await;
    let get_if = async |name, value: &str| http.send("GET", ALICE, &[(name, value)], "").await;
    let unchanged = get_if("If-None-Match", read.header("ETag")).await.expect(304);
    assert_eq!((unchanged.header("ETag"), unchanged.header(VCLOCK)), (read.header("ETag"), read.header(VCLOCK)));
    get_if("If-Modified-Since", read.header("Last-Modified")).await.expect(304);
    get_if("If-Modified-Since", LONG_AGO).await.expect(200);
    get_if("If-Match", "\"other\"").await.expect(412);
    http.put(ALICE, "milk").await.expect(204);
    let siblings = get_if("If-None-Match", read.header("ETag")).await.expect(300);
    get_if("If-None-Match", siblings.header("ETag")).await.expect(304);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_condition_fails_changes_nothing() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let put_if = async |name, value: &str, body| http.send("PUT", ALICE, &[(name, value)], body).await;
    put_if("If-Match", "*", "no").await.expect(412);
    put_if("If-None-Match", "*", "figs").await.expect(204);
    let first = http.get(ALICE).await.expect(200);
    put_if("If-None-Match", "*", "no").await.expect_saying(412, "Nothing was written");
    put_if("If-None-Match", first.header("ETag"), "no").await.expect(412);
    http.send("GET", ALICE, &[("If-Unmodified-Since", LONG_AGO)], "").await.expect(412);
    put_if("If-Match", first.header("ETag"), "milk").await.expect(204);
    put_if("If-Match", first.header("ETag"), "no").await.expect(412);
    put_if("X-Riak-If-Not-Modified", first.header(VCLOCK), "no").await.expect(409);
    http.send("DELETE", ALICE, &[("If-Match", first.header("ETag"))], "").await.expect(412);
    http.send("DELETE", ALICE, &[("X-Riak-If-Not-Modified", first.header(VCLOCK))], "").await.expect(409);

    let second = http.get(ALICE).await.expect(200);
    assert_eq!(second.text(), "milk");
    put_if("X-Riak-If-Not-Modified", second.header(VCLOCK), "nuts").await.expect(204);
    assert_eq!(http.get(ALICE).await.expect(200).text(), "nuts");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_refuses_a_date_as_its_condition() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let http = cluster.http(1);
    http.put(ALICE, "figs").await.expect(204);
    let read = http.get(ALICE).await.expect(200);
    let date = ("If-Unmodified-Since", read.header("Last-Modified"));
    for method in ["PUT", "DELETE"] {
        http.send(method, ALICE, &[date], "").await.expect_saying(400, "use If-Match");
    }
    http.send("PUT", ALICE, &[date, ("If-Match", read.header("ETag"))], "oats").await.expect(204);
    assert_eq!(http.get(ALICE).await.expect(200).text(), "oats");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tombstone_counts_as_absent() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let http = cluster.http(1);
    http.put(ALICE, "figs").await.expect(204);
    http.delete(ALICE).await.expect(204);
    http.send("PUT", ALICE, &[("If-Match", "*")], "no").await.expect(412);
    http.send("PUT", ALICE, &[("If-None-Match", "*")], "milk").await.expect(204);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tag_of_one_sibling_does_not_replace_the_others() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let http = cluster.http(1);
    http.put(ALICE, "figs").await.expect(204);
    let alone = http.get(ALICE).await;
    http.put(ALICE, "milk").await.expect(204);
    http.send("PUT", ALICE, &[("If-Match", alone.header("ETag"))], "no").await.expect(412);
    let both = http.get(ALICE).await.expect(300);
    http.send("PUT", ALICE, &[("If-Match", both.header("ETag"))], "figs,milk").await.expect(204);
    http.get(ALICE).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn of_many_writers_with_one_tag_only_one_succeeds_and_may_repeat_its_write() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    cluster.http(1).put(&format!("{ALICE}?w=all"), "figs").await.expect(204);
    let read = cluster.http(1).get(ALICE).await;
    let write = async |number: usize| {
        let id = number.to_string();
        let headers = [("If-Match", read.header("ETag")), ("Idempotency-Key", &id)];
        cluster.http(number % 3 + 1).send("PUT", ALICE, &headers, id.clone()).await.status
    };
    let statuses = join_all((0..12).map(write)).await;
    assert_eq!(statuses.iter().filter(|status| **status == 412).count(), 11, "{statuses:?}");
    let winner = statuses.iter().position(|status| *status == 204).unwrap();
    assert_eq!(write(winner).await, 204);
    assert_eq!(cluster.http(2).get(ALICE).await.expect(200).text(), winner.to_string());
}
