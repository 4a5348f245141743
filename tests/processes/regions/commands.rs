//! `starling region`, and what `doctor`, `/v1/regions` and `/metrics` say about links.

use serde_json::json;
use starling_tests::{Starling, eventually, list};

use super::linked_pair;
use crate::typed_commands::Cli;

const WAIT: &str = "region status --wait --timeout 90s";

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_links_limits_pauses_and_resumes_a_region() {
    let ((eu, in_eu), (us, in_us)) = (Cli::with_nodes(1).await, Cli::with_nodes(1).await);
    assert_eq!(in_eu.text(0, "region status"), "no region is linked\n");
    in_eu.text(1, WAIT);
    in_eu.refuses(1, "region pause us", "no region is linked as `us`");
    in_eu.refuses(1, &format!("region link us --to {}", us.address(1)), "bucket names or patterns");

    in_eu.json(0, "put carts alice apples");
    in_us.json(0, &format!("region link eu --to {} --bucket carts*", eu.address(1)));
    let filling = in_us.json(0, "region status")["links"][0]["filling"].take();
    assert_eq!(filling["buckets"], json!(["carts"]));
    assert_eq!(filling["bucket_refs"], json!([{"bucket": "carts"}]));
    in_eu.json(0, &format!("region link us --to {} --bucket carts* --bandwidth 1MiB", us.address(1)));
    in_us.json(0, WAIT);
    assert_eq!(in_us.text(0, "get carts alice --raw"), "apples");
    assert_eq!(in_eu.json(0, WAIT)["links"][0]["max_bytes_a_second"], 1 << 20);
    assert!(in_eu.text(0, "put carts carol figs --regions 2 --timeout 30s").contains("and in 2 regions"));
    in_eu.json(0, WAIT);

    in_eu.json(0, "region limit us none");
    in_eu.json(0, "region pause us");
    in_eu.json(0, "put carts bob pears");
    eventually("the metrics count the write", || async {
        let metrics = eu.http(1).get("/metrics").await.text();
        if metrics.contains("starling_link_unshipped_writes{link=\"us\"} 1\n") { Ok(()) } else { Err(metrics) }
    })
    .await;
    assert!(in_eu.text(4, "region status --wait --timeout 0s").contains("paused"));
    assert!(in_eu.0.run(&["doctor"]).text().contains("`starling region resume us`"));
    let link = eu.http(1).get("/v1/regions").await.expect(200).json()["links"][0].take();
    assert_eq!(json!([link["state"], link["unshipped"], link["max_bytes_a_second"]]), json!(["paused", 1, null]));

    eventually("us knows of the pause", || async {
        let metrics = us.http(1).get("/metrics").await.text();
        if metrics.contains("starling_link_paused{link=\"eu\"} 1\n") { Ok(()) } else { Err(metrics) }
    })
    .await;
    let link = in_us.json(0, "region status")["links"][0].take();
    assert_eq!(json!([link["state"], link["problems"]]), json!(["paused_remotely", []]));
    assert!(in_us.text(0, "tombstones").contains("wait for eu: the link is paused by the other region"));

    in_eu.json(0, "region resume us");
    in_eu.json(0, WAIT);
    assert_eq!(in_us.text(0, "get carts bob --raw"), "pears");
    assert!(in_eu.text(0, "cluster history").contains("the link to us is resumed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unlinked_region_sends_its_tail_only_after_a_confirmation() {
    let (eu, us) = linked_pair((1, 2)).await;
    let (in_eu, in_us) = (Cli(Starling::of(&eu)), Cli(Starling::of(&us)));
    in_us.json(0, "put carts bob pears --w all --regions 2 --timeout 30s");
    in_eu.refuses(1, "region unlink asia", "no region is linked as `asia`");
    in_eu.refuses(2, "region unlink us", "use -y");
    in_eu.json(0, "region unlink us -y");

    in_us.json(0, "put carts alice apples --w all");
    in_us.json(0, "delete carts bob --w all");
    let expected = json!([
        { "bucket": "carts", "key": { "utf8": "alice" }, "delete": false, "may_be_deleted": true, "failure": null },
        { "bucket": "carts", "key": { "utf8": "bob" }, "delete": true, "may_be_deleted": false, "failure": null },
    ]);
    eventually("both nodes know that they were unlinked", || async {
        let status = in_us.text(0, "region status");
        if status.contains("n1, n2 cannot ship: the other region has unlinked") { Ok(()) } else { Err(status) }
    })
    .await;
    assert_eq!(in_us.json(0, "region tail eu")["keys"], expected);
    in_us.refuses(2, "region tail eu --send", "use -y");
    in_eu.json(3, "get carts alice");

    assert_eq!(in_us.json(0, "region tail eu --send -y")["keys"], expected);
    assert_eq!(in_eu.text(0, "get carts alice --raw"), "apples");
    in_eu.json(3, "get carts bob");
    assert!(list(&in_us.json(0, "region tail eu")["keys"]).is_empty());
}
