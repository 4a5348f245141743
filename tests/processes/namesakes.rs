//! Two clusters that have the same `cluster_name` and the same node names, and that see each other through a wrong
//! seed.

use serde_json::Value;
use starling_tests::{Cluster, Starling, eventually, list, text};

/// Waits until the first node of `cluster` sees all nodes of `other`.
async fn wait_sees(cluster: &Cluster, other: &Cluster) {
    eventually("gossip connects the clusters", || async {
        let view = cluster.view(1).await?;
        let is_seen = |address: &String| view.peers.iter().any(|peer| peer.alive && peer.address == *address);
        if other.addresses().iter().all(is_seen) { Ok(()) } else { Err(format!("{:?}", view.peers)) }
    })
    .await;
}

fn state_of_n2(cluster: &Cluster) -> String {
    let info = Starling::of_node(cluster, 2).json(0, &["node", "info", cluster.address(2)]);
    text(&info["nodes"][0]["state"]).to_owned()
}

fn addresses(nodes: &[&Value]) -> Vec<String> {
    let mut addresses: Vec<String> = nodes.iter().map(|node| text(&node["address"]).to_owned()).collect();
    addresses.sort();
    addresses
}

fn sorted(cluster: &Cluster) -> Vec<String> {
    let mut addresses = cluster.addresses().to_vec();
    addresses.sort();
    addresses
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_reaches_the_node_of_its_own_cluster_if_another_cluster_has_the_same_names() {
    let (production, mut staging) = (Cluster::start(3).await, Cluster::start(3).await);
    staging.stop(1);
    let seeds = [staging.addresses(), &production.addresses()[..1]].concat().join(",");
    staging.set_flags(&["--seeds", &seeds]);
    staging.restart(1).await;
    wait_sees(&staging, &production).await;
    wait_sees(&production, &staging).await;

    // Test from both clusters, so that the result cannot depend on which of the two nodes named n2 has the lower
    // address.
    for (own, other) in [(&staging, &production), (&production, &staging)] {
        let starling = Starling::of_node(own, 1);
        assert_eq!(starling.json(0, &["node", "drain", "n2"])["safe_to_stop"], true);
        assert_eq!((state_of_n2(own).as_str(), state_of_n2(other).as_str()), ("drained", "serving"));
        starling.json(0, &["node", "drain", "n2", "--undo"]);

        let info = starling.json(0, &["node", "info"]);
        assert_eq!(addresses(&list(&info["nodes"]).iter().collect::<Vec<_>>()), sorted(own), "{info}");
        let status = starling.json(0, &["cluster", "status"]);
        let (ours, strangers): (Vec<&Value>, Vec<&Value>) =
            list(&status["nodes"]).iter().partition(|node| node["other_cluster"].is_null());
        assert_eq!((addresses(&ours), addresses(&strangers)), (sorted(own), sorted(other)), "{status}");
        let doctor = starling.json(1, &["doctor"]);
        let advice = list(&doctor["findings"]).iter().filter_map(|finding| finding["advice"].as_str());
        assert!(advice.clone().any(|advice| advice.contains("`cluster_name` of its own")), "{doctor}");
        assert!(!advice.clone().any(|advice| advice.contains("empty data directory")), "{doctor}");
    }
}
