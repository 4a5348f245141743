//! The smallest size of the scenario that `make soak` runs with 100 nodes.

use std::process::Command;

#[test]
fn ten_nodes_keep_the_invariants_and_the_bounds_of_their_traffic() {
    let output = Command::new(env!("CARGO_BIN_EXE_starling-simulate")).args(["scale", "--nodes=10"]).output().unwrap();
    let report = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{report}{}", String::from_utf8_lossy(&output.stderr));
    for kind in ["gossip", "store", "pull", "offer", "gc_step", "read_log", "strict_accept", "client.scan", "scan_ping"]
    {
        assert!(report.split_whitespace().any(|word| word == kind), "no {kind} was counted:\n{report}");
    }
}
