//! Backups of the load to an object store in the cluster, and restores into a second release.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use serde_json::Value;
use starling_admin::units::parse_moment;
use starling_core::name::ObjectKey;
use starling_tests::{Recorder, eventually, list, text, texts};

use super::release::{Release, run};

const MINIO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/kubernetes/minio.yaml");
const TARGET: &str = "s3://backups/shop";
const SECOND_CLI: &str = "kubectl exec deployment/second-starling-cli -- starling";

/// Runs the backup CronJob once, and then turns on continuous backup.
pub fn begin(release: &Release) {
    run(&format!("kubectl apply --filename {MINIO}; kubectl wait --for condition=Ready pod/minio --timeout 2m"));
    release.upgrade(&format!("--set backup.target={TARGET},backup.credentials=s3"));
    run("kubectl create job --from cronjob/starling-backup now");
    run("kubectl wait --for condition=Complete job/now --timeout 2m");
    release.upgrade("--set backup.continuous=true");
}

/// Installs a second release, restores the backup into it, and returns that release. Each restored value must be at least as
/// new as the value that `first` had before the restore.
pub async fn restore_under_load(first: &Release, recorder: &Recorder) -> Release {
    let second = Release::install("second-starling", "--set backup.credentials=s3,cli.enabled=true");
    second.fetch_certs();
    let before = read_values(first, recorder).await;
    restore_up_to_now("").await;
    let restored = read_values(&second, recorder).await;
    let latest_round = |siblings: &[String]| siblings.iter().map(|value| value[1..].parse::<u64>().unwrap()).max();
    for (key, values) in before {
        assert!(latest_round(&restored[&key]) >= latest_round(&values), "{key:?}: {:?} {values:?}", restored[&key]);
    }
    second
}

pub async fn restore_the_final_state(first: &Release, second: &Release, recorder: &Recorder) {
    restore_up_to_now("--replace --yes").await;
    assert_eq!(read_values(second, recorder).await, read_values(first, recorder).await);
}

async fn restore_up_to_now(flags: &str) {
    let now = UNIX_EPOCH.elapsed().unwrap().as_millis();
    eventually("the continuous backup has the acknowledged writes", || async move {
        let listed: Value = serde_json::from_str(&run(&format!("{SECOND_CLI} backup list {TARGET} -o json"))).unwrap();
        let through = text(&list(&listed["generations"]).last().unwrap()["complete_through"]);
        if u128::from(parse_moment(through).unwrap().0) > now { Ok(()) } else { Err(listed.to_string()) }
    })
    .await;
    run(&format!("{SECOND_CLI} restore {TARGET} {flags}"));
}

async fn read_values(release: &Release, recorder: &Recorder) -> BTreeMap<ObjectKey, Vec<String>> {
    let (client, mut values) = (release.client().await, BTreeMap::new());
    for key in recorder.keys() {
        let read = client.bucket_named(key.bucket().clone()).get(key.key().clone()).await.unwrap();
        values.insert(key, texts(&read));
    }
    values
}
