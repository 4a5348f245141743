//! One certificate for all nodes.

use std::fs;

use starling_tests::{Cluster, Starling, list};

use super::certificates::{assert_all_replicas_serve, wait_expiry};

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_moves_to_one_certificate_grows_with_it_and_renews_it() {
    let mut cluster = Cluster::builder(4).members(3).secure().start().await;
    let (starling, folder) = (Starling::of(&cluster), cluster.certs().path().to_owned());
    let made = starling.json(0, &["certs", "node", "--shared", "--host", "*.starling.svc"]);
    assert_eq!(made["certificates"][0]["kind"], "nodes-shared");
    for index in [4, 1, 2, 3] {
        cluster.kill(index);
        fs::remove_file(folder.join(format!("node-n{index}.crt"))).unwrap();
        if index == 4 {
            cluster.launch(4);
            cluster.wait_noticed_alive(4).await;
        } else {
            cluster.restart(index).await;
            assert_all_replicas_serve(&cluster, ["one", "two", "three"][index - 1]).await;
        }
    }
    starling.json(0, &["cluster", "join", "n4"]);
    starling.json(0, &["cluster", "commit", "--wait"]);
    cluster.mark_joined(4);
    cluster.wait_serving(4).await;

    let renewed = starling.json(0, &["certs", "renew", "nodes-shared", "--lifetime", "100d"]);
    assert!(list(&renewed["certificates"][0]["hosts"]).contains(&"*.starling.svc".into()), "{renewed}");
    let shared = cluster.certs().list().unwrap().into_iter().find(|info| info.file.ends_with("nodes-shared.crt"));
    let expires = shared.unwrap().expires;
    for index in 1..=4 {
        wait_expiry(&cluster, index, expires).await;
    }
    assert_all_replicas_serve(&cluster, "renewed").await;
}
