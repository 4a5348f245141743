//! Whole points beside failures, upgrades and permissions.

use starling_tests::{Cluster, PATIENT_NODES, Starling, previous_release};

use super::{Auditor, Transfers, counter};
use crate::backup::follower::last_point;
use crate::backup::{Target, run};

#[tokio::test(flavor = "multi_thread")]
async fn points_are_whole_while_a_node_is_dead_and_after_it_has_lost_its_disk() {
    let mut cluster = Cluster::builder(3).partitions(8).flags(&PATIENT_NODES).start().await;
    let starling = Starling::of_node(&cluster, 1);
    let target = Target::new(&starling, "backups");
    let auditor = Auditor::start().await;
    let transfers = Transfers::start(&cluster.patient_client().await).await;
    last_point(&target, 0, &[]);

    cluster.kill(3);
    cluster.wait_noticed_dead(3).await;
    transfers.wait_for_more().await;
    last_point(&target, 0, &[]);
    auditor.audit(&target, &[]).await;

    cluster.wipe(3);
    cluster.launch(3);
    cluster.wait_rebuilt(3).await;
    transfers.wait_for_more().await;
    last_point(&target, 0, &[]);
    auditor.audit(&target, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_full_disks_gets_a_whole_point() {
    let mut cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let starling = Starling::of(&cluster);
    let target = Target::new(&starling, "backups");
    let transfers = Transfers::start(&cluster.patient_client().await).await;
    last_point(&target, 0, &[]);
    transfers.wait_for_more().await;
    cluster.set_flags(&[&PATIENT_NODES[..], &["--disk-reserve", "1000TiB"]].concat());
    cluster.kill(1);
    cluster.restart(1).await;
    last_point(&target, 0, &[]);
    Auditor::start().await.audit(&target, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn a_backup_fails_until_the_upgrade_from_c6244a5b_has_ended() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::start_build(2, previous_release).await;
    let starling = Starling::of_node(&cluster, 1);
    let target = Target::new(&starling, "backups");
    let upgrade = async |cluster: &mut Cluster, index, flags: &[&str]| {
        cluster.set_build(None);
        cluster.set_flags(&[&PATIENT_NODES[..], flags].concat());
        cluster.stop(index);
        cluster.restart(index).await;
    };
    let assert_fails = || {
        run(&starling, "transact --add east 0 -1 --add west 0 1");
        let created = starling.run(&target.backup_args("create", &[]));
        assert!(created.code == Some(4) && created.stderr.contains("whole points need"), "{}", created.stderr);
    };
    assert_fails();
    upgrade(&mut cluster, 1, &[]).await;
    assert_fails();
    upgrade(&mut cluster, 2, &["--allow-downgrade", "on"]).await;
    assert_fails();
    assert_eq!(counter(&cluster, "cuts_opened").await, 0);

    upgrade(&mut cluster, 2, &[]).await;
    starling_tests::eventually("a point is whole", || async {
        if last_point(&target, 0, &["--allow-split"])["whole"] == true { Ok(()) } else { Err("not yet".to_owned()) }
    })
    .await;
    target.restore(&["--whole", "--bucket", "west", "--into", "copy"]);
    assert_eq!(starling.run(&["strict", "get", "copy", "0", "--raw"]).text(), "3");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_permissions_for_a_backup_of_one_bucket_are_enough_for_a_whole_point() {
    let cluster = Cluster::start_secure(1).await;
    cluster.add_user("saver", &["read:east", "list:east", "settings:east"], None).await;
    cluster.tls_of("saver");
    let starling = Starling::of(&cluster);
    run(&starling, "transact --add east 0 -1 --add east 1 1");
    let point = last_point(&Target::new(&starling, "backups"), 0, &["--bucket", "east", "--user", "saver"]);
    assert_eq!(point["whole"], true);
    assert_eq!(counter(&cluster, "cuts_opened").await, 1);
}
