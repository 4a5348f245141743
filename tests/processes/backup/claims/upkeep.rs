//! What `verify` and `doctor` say about workers, and what an idle backup costs.

use std::time::Duration;

use starling_tests::text;

use super::{Follower, closed};
use crate::backup::{Target, run, single_node};

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_several_workers_is_as_old_as_its_oldest_part() {
    let (cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "backups");
    run(&starling, "put carts alice apples");
    let first = target.create(&["--partitions", "0-31"]);
    let verified = starling.json(1, &target.backup_args("verify", &[]));
    assert_eq!(text(&verified["clusters"][0]["gaps"][0]), "no worker has saved 32 partitions, from 32 on");
    let doctor = starling.run(&["doctor"]).text();
    assert!(doctor.contains("warning: backups: no backup is complete for bucket carts"), "{doctor}");

    for _ in 0..2 {
        target.create(&["--partitions", "32-63"]);
    }
    let verified = starling.json(0, &target.backup_args("verify", &[]));
    assert_eq!(verified["clusters"][0]["complete_through"], first["complete_through"]);
    let settings = cluster.control(1).await.unwrap().settings(Duration::from_secs(60)).await.unwrap();
    let recorded = std::time::UNIX_EPOCH + Duration::from_millis(settings.backup_times().next().unwrap().1.0);
    assert!(recorded <= closed(&first));
    assert!(starling.run(&["doctor"]).text().contains("ok: backups: the last backup of 1 bucket"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_follower_writes_one_point_in_sixty_intervals() {
    let (_cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "backups");
    run(&starling, "put carts alice apples");
    let follower = Follower::start(&target, &[]);
    let points = follower.wait_until("there is an idle point", |points| points.len() >= 3).await;
    // A slow machine can only make this time longer.
    assert!(closed(&points[2]) > closed(&points[0]) + 59 * Duration::from_millis(50), "{points:?}");
    run(&starling, "put carts bob beans");
    follower.wait_until("a point has the write", |points| points.iter().any(|point| point["changes"] == 1)).await;
}
