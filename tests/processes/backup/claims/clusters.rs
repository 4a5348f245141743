//! Several clusters share a target.

use starling_tests::text;

use crate::backup::{Target, contents, run, single_node};

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_never_chooses_between_clusters_by_itself() {
    let ((_production, starling, client), (_staging, staging, _)) = (single_node().await, single_node().await);
    let (target, own) = (Target::new(&starling, "backups"), client.layout().cluster().to_string());
    let of_staging = Target { starling: &staging, path: target.path.clone() };
    run(&staging, "put users test 1");
    run(&starling, "put users real 1");
    let (first, _, last) = (of_staging.create(&[]), target.create(&[]), of_staging.create(&[]));
    for point in [&last, &first] {
        let refusal = target.refusal(&["--at", text(&point["closed"]), "--replace"]);
        assert!(refusal.contains("--cluster") && refusal.contains(&format!("{own} (this cluster)")), "{refusal}");
    }
    assert!(target.refusal(&["--at", text(&first["closed"])]).contains("--cluster"));

    let generations = target.generations(0, "list", &[]);
    assert_eq!(generations[1]["cluster"], own);
    run(&starling, "delete users real");
    target.restore(&["--cluster", &own, "--replace"]);
    assert_eq!(contents(&client, "users").await, ["real=1"]);
    target.restore(&["--cluster", text(&generations[0]["cluster"]), "--into", "staged"]);
    assert_eq!(contents(&client, "staged").await, ["test=1"]);
    starling.error(2, &target.restore_args(&["--cluster", "00000000000000ff"]));
    assert!(target.generations(0, "prune", &["--keep", "1ms"]).is_empty());

    // Nobody can fill the gap of a cluster that is lost.
    let shared = Target::new(&starling, "shared");
    Target { starling: &staging, path: shared.path.clone() }.create(&["--partitions", "0-31"]);
    shared.create(&[]);
    let lost = shared.generations(1, "verify", &[]).remove(0);
    assert_eq!(shared.generations(0, "verify", &["--cluster", &own]).len(), 1);
    shared.generations(1, "verify", &["--cluster", text(&lost["cluster"])]);
    starling.error(2, &shared.backup_args("verify", &["--cluster", "00000000000000ff"]));
}
