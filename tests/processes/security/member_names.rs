//! A certificate proves only a name, so members have to know all names that belong to a node id.

use starling_core::change::Change;
use starling_security::CERTIFICATE_LIFETIME;
use starling_tests::{Cluster, eventually, level};

use super::certificates::wait_logged;
use crate::replaced_directories::NodeByHand;
use crate::security::WITHIN;

#[tokio::test(flavor = "multi_thread")]
async fn renamed_members_are_accepted_under_both_names_also_by_a_member_that_was_away() {
    let mut cluster = Cluster::start_secure(3).await;
    let new_name = |index: usize| format!("db-{index}");
    cluster.kill(1);
    let rename = |index| Change::Rename { name: Cluster::name(index), to: new_name(index).parse().unwrap() };
    cluster.change(2, vec![rename(2), rename(3)]).await;
    for index in [2, 3] {
        wait_logged(&cluster, index, "start it again with its new name").await;
    }
    cluster.stop(3);
    cluster.launch(3);
    wait_written(&cluster, "quorum").await;

    let _renamed = [2, 3].map(|index| {
        cluster.stop(index);
        cluster.certs().create_node(&new_name(index).parse().unwrap(), &[], CERTIFICATE_LIFETIME).unwrap();
        let mut node = NodeByHand::command(&cluster, index, &new_name(index), "any", &cluster.data_dir(index));
        NodeByHand::spawn(node.arg("--certs-dir").arg(cluster.certs().path()))
    });
    cluster.launch(1);
    wait_written(&cluster, "all").await;
}

async fn wait_written(cluster: &Cluster, primaries: &str) {
    eventually("the members reach each other", || async {
        let client = cluster.client_with(cluster.tls_of("root")).await.map_err(|error| error.to_string())?;
        let carts = client.bucket("carts").unwrap();
        let put = carts.put("a", "milk").w(level(primaries)).pw(level(primaries)).timeout(WITHIN);
        put.await.map_err(|error| error.to_string())
    })
    .await;
}
