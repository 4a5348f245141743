//! Metadata beside the first release, which cannot decode it.

use std::path::Path;
use std::process::Command;

use starling_tests::{Cluster, eventually, first_release, level, texts};

use super::ALICE;

const TYPED: [(&str, &str); 1] = [("Content-Type", "text/plain")];

#[tokio::test(flavor = "multi_thread")]
async fn values_of_the_first_release_are_octet_streams() {
    let cluster =
        Cluster::start_on_copy_of(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures/227e1fb"), 4).await;
    let read = cluster.http(1).get(ALICE).await.expect(200);
    assert_eq!((read.text(), read.header("Content-Type")), ("2 apples".to_owned(), "application/octet-stream"));
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_waits_until_all_members_are_upgraded() {
    let Some(first_release) = first_release() else { return };
    let mut cluster = Cluster::start_build(3, first_release).await;
    cluster.set_build(None);
    for index in 1..=3 {
        if index > 1 {
            cluster.http(1).send("PUT", ALICE, &TYPED, "figs").await.expect_saying(503, "runs an earlier build");
            cluster
                .http(1)
                .put("/buckets/plain/props", r#"{"props":{"pw":2}}"#)
                .await
                .expect_saying(409, "earlier build");
            cluster.http(1).put(&format!("/buckets/plain/keys/{index}?w=all"), "figs").await.expect(204);
        }
        cluster.stop(index);
        cluster.restart(index).await;
    }
    eventually("gossip has spread the new builds", || async {
        let reply = cluster.http(1).send("PUT", ALICE, &TYPED, "figs").await;
        (reply.status == 204).then_some(()).ok_or(reply.text())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_returns_with_the_first_release_gets_no_metadata_and_nothing_is_lost() {
    let Some(first_release) = first_release() else { return };
    let mut cluster = Cluster::start_with_flags(3, &["--anti-entropy-interval", "200ms"]).await;
    cluster.stop(3);
    cluster.http(1).send("PUT", ALICE, &TYPED, "figs").await.expect(204);
    cluster.set_build(Some(first_release.clone()));
    cluster.restart(3).await;
    let carts = cluster.patient_client().await.bucket("carts").unwrap();
    for _ in 0..20 {
        assert_eq!(texts(&carts.get("alice").await.unwrap()), ["figs"]);
        cluster.http(1).get(&format!("{ALICE}?r=all")).await.expect(200);
        carts.put("bob", "milk").w(level("all")).await.unwrap();
    }
    assert!(!cluster.log_of(3).contains("ERROR"), "{}", cluster.log_of(3));

    cluster.stop(1);
    let mut older = Command::new(&first_release);
    let refused = older
        .args(["--name", "n1", "--listen", cluster.address(1), "--data-dir"])
        .arg(cluster.data_dir(1))
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("newer than this build"), "{refused:?}");
}
