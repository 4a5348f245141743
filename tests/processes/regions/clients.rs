//! Writes that wait for other regions, and clients that fail over.

use std::time::Duration;

use starling_client::{Client, ErrorKind};
use starling_proto::control::call;
use starling_tests::{Cluster, Starling, eventually, text, texts};

use super::{ask, drained, linked_pair, wait_for_links};

async fn client_of(first: &Cluster, second: &Cluster) -> Client {
    let builder = |cluster: &Cluster| Client::builder(cluster.addresses().to_vec()).network(cluster.network());
    builder(first).failover(["carts*"], [builder(second)]).connect().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_leaves_a_killed_region_with_its_context_and_returns_after_the_restart() {
    let (mut eu, us) = linked_pair((1, 1)).await;
    let carts = client_of(&eu, &us).await.bucket("carts").unwrap();
    let figs = carts.put("alice", "figs").regions(2).timeout(Duration::from_secs(60)).await.unwrap();
    assert_eq!(figs.via(), eu.address(1));

    eu.kill_all();
    assert_eq!(texts(&carts.get("alice").await.unwrap()), ["figs"]);
    let milk = carts.put("alice", "milk").context(figs.context()).await.unwrap();
    assert_eq!((milk.via(), milk.siblings()), (us.address(1), 1));
    let late = client_of(&eu, &us).await;
    let (late_carts, strict) = (late.bucket("carts").unwrap(), late.strict("carts").unwrap());
    assert_eq!(texts(&late_carts.get("alice").await.unwrap()), ["milk"]);
    let refused = strict.get("alice").timeout(Duration::from_millis(100)).send().await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Unavailable);

    eu.restart_all().await;
    drained(&us).await;
    let first = eu.address(1);
    for bucket in [&carts, &late_carts] {
        let read = eventually("the client has returned", || async move {
            let read = bucket.get("alice").await.map_err(|error| error.to_string())?;
            if read.via() == first { Ok(read) } else { Err(format!("{} has answered", read.via())) }
        });
        assert_eq!(texts(&read.await), ["milk"]);
    }
    assert_eq!(strict.get("alice").await.unwrap().via(), first);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retry_of_an_update_is_applied_after_a_failover() {
    let (_eu, us) = linked_pair((1, 1)).await;
    let (http, path) = (us.http(1), "/types/sets/buckets/carts/datatypes/alice");
    for update in [r#"{"add":"figs"}"#, r#"{"remove":"figs"}"#] {
        let id = starling_client::new_request_id().to_string();
        let retry = ("Idempotency-Key", id.as_str());
        let refused = http.send("POST", path, &[retry], update).await.expect(409);
        assert_eq!(refused.header("X-Starling-Error"), "request_forgotten");
        http.send("POST", path, &[retry, ("X-Starling-Failover", "true")], update).await.expect(204);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_write_reports_a_missing_region_and_is_durable_in_its_own() {
    let (eu, mut us) = linked_pair((1, 1)).await;
    let (http, client) = (eu.http(1), eu.patient_client().await);
    http.put("/buckets/carts/keys/a?regions=2", "figs").await.expect(204);
    assert_eq!(us.http(1).get("/buckets/carts/keys/a").await.expect(200).text(), "figs");
    http.put("/buckets/carts/keys/a?regions=3", "figs").await.expect(400);
    http.put("/buckets/local/keys/a?regions=2", "figs").await.expect(400);
    let (counter, id) = ("/types/counters/buckets/carts/datatypes/b", [("Idempotency-Key", "visit")]);
    http.send("POST", counter, &id, "1").await.expect(204);
    http.send("POST", &format!("{counter}?regions=2&confirm=true"), &id, "1").await.expect(204);
    // `delete-all` has no `--regions`: a second run would not list the deleted keys, so it would not wait for them.
    Starling::of(&eu).error(2, &["delete-all", "carts", "-y", "--regions", "2"]);

    us.kill_all();
    wait_for_links(&eu, "the link is down", |link| link.problem.is_some()).await;
    let (carts, counters) = (client.bucket("carts").unwrap(), client.counters("carts").unwrap());
    let json = [("Content-Type", "application/json")];
    let writes = r#"{"writes":[{"key":"b","value":"figs"}]}"#;
    let (delete, bulk, update, counted, put, many, increment) = tokio::join!(
        http.delete("/buckets/carts/keys/a?regions=2"),
        http.send("POST", "/v1/put-many?bucket=carts&regions=2", &json, writes),
        http.send("POST", "/types/sets/buckets/carts/datatypes/a?regions=2", &json, r#"{"add":"figs"}"#),
        http.send("POST", "/types/counters/buckets/carts/datatypes/c?regions=2", &json, "1"),
        carts.put("c", "figs").regions(2).send(),
        carts.put_many([("d", "figs"), ("e", "figs")]).each(|put| put.regions(2)).into_future(),
        counters.add("a", 1).regions(2).into_future(),
    );
    assert!(counted.text().contains("has counted in this region"));
    for reply in [delete, update, counted] {
        assert_eq!(reply.expect(503).header("X-Starling-Error"), "regions_not_met");
    }
    assert_eq!(bulk.expect(424).json()["results"][0]["error"]["kind"], "regions_not_met");
    assert_eq!(put.unwrap_err().code(), Some("regions_not_met"));
    assert!(many.into_iter().all(|put| put.unwrap_err().to_string().contains("too few regions")));
    let increment = increment.unwrap_err();
    assert_eq!((increment.kind(), increment.code()), (ErrorKind::IncrementNotReplicated, Some("regions_not_met")));
    let error = Starling::of(&eu).error(4, &["put", "carts", "f", "figs", "--regions", "2"]);
    assert!(text(&error["hint"]).contains("starling region status"), "{error}");
    let error = Starling::of(&eu).error(4, &["counters", "add", "carts", "a", "1", "--regions", "2"]);
    assert!(error["kind"] == "increment_not_replicated" && text(&error["hint"]).contains("has counted"), "{error}");
    for read in carts.get_many(["b", "c", "d", "e", "f"]).await {
        assert_eq!(texts(&read.unwrap()), ["figs"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_bucket_that_is_or_was_linked_fails_over() {
    let (mut eu, us) = linked_pair((1, 1)).await;
    let builder = |cluster: &Cluster| Client::builder(cluster.addresses().to_vec()).network(cluster.network());
    let client = builder(&eu).failover(["*"], [builder(&us)]).connect().await.unwrap();
    let notes = client.bucket("notes").unwrap();
    notes.put("alice", "figs").await.unwrap();

    eu.kill_all();
    let sets = client.sets("notes").unwrap();
    let ordered = client.ordered("notes").unwrap();
    let (get, put, gets, puts, update, range, query) = tokio::join!(
        notes.get("alice").send(),
        notes.put("bob", "milk").send(),
        notes.get_many(["alice", "bob"]).into_future(),
        notes.put_many([("carol", "tea"), ("dave", "tea")]).into_future(),
        sets.add("bob", ["milk"]).into_future(),
        ordered.range("group").into_future(),
        notes.query("index").into_future(),
    );
    assert!(get.is_err() && put.is_err() && update.is_err() && range.is_err());
    assert!(gets.iter().all(Result::is_err) && puts.iter().all(Result::is_err));
    assert_ne!(query.unwrap_err().code(), Some("no_such_index"));
    let marked = [("X-Starling-Failover", "true")];
    let refused = us.http(1).send("PUT", "/v1/object?bucket=notes&key=bob", &marked, "milk").await.expect(503);
    assert_eq!(refused.header("X-Starling-Error"), "bucket_not_linked");
    us.http(1).get("/buckets/notes/keys/bob").await.expect(404);

    ask(&us, call::unlink_region("eu".parse().unwrap())).await.unwrap();
    assert_eq!(client.bucket("carts").unwrap().put("bob", "milk").await.unwrap().via(), us.address(1));
}
