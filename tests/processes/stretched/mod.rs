//! One cluster whose three zones are as far apart as regions.

mod commands;
mod outages;
mod proposers;
mod upgrades;

use starling_tests::{Builder, Cluster, Starling, eventually};

const SAFE: &str = "any one zone can be lost";

async fn stretched(nodes: Builder, round_trips: &str, flags: &[&str]) -> Cluster {
    let cluster = nodes.flags(&[flags, &["--chaos", "--chaos-round-trip", round_trips]].concat()).start().await;
    until_doctor_says(&cluster, 3, SAFE).await;
    cluster
}

async fn until_doctor_says(cluster: &Cluster, through: usize, part: &str) {
    let starling = Starling::of_node(cluster, through);
    eventually(part, || async {
        // The clients of a test share its task, and have to continue meanwhile.
        let mut doctor = starling.command(&["doctor"]);
        let output = tokio::task::spawn_blocking(move || doctor.output()).await.unwrap();
        let text = String::from_utf8(output.unwrap().stdout).unwrap();
        if text.contains(part) { Ok(()) } else { Err(text) }
    })
    .await;
}
