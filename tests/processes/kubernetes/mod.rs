//! The Helm chart on a real Kubernetes. `make kubernetes` starts one, and runs these tests in its network.

mod release;

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::json;
use starling_checker::Assertion::{AcknowledgedWriteLost, ReplicasDiffer};
use starling_tests::{Load, Recorder, eventually, list, text, texts};

use self::release::{Release, attempt, run};

const MINIO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/kubernetes/minio.yaml");
const WITH_TLS: &str = "--set tls.enabled=true";
const TARGET: &str = "s3://backups/shop";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make kubernetes`"]
async fn a_secure_release_loses_no_acknowledged_write_from_its_install_to_its_restore() {
    let release = Release::install("starling", WITH_TLS);
    run("helm test starling");
    let status = release.starling("cluster status");
    assert!(list(&status["nodes"]).iter().all(|node| node["zone"] == "west"), "{status}");
    let (certs, recorder) = (release.fetch_certs(), Recorder::default());
    log_in_with_a_service_account(&release, certs);
    let load = start_load(&release, &recorder).await;

    let first_pods = release.pod_ids();
    for replicas in [5, 3, 5] {
        release.upgrade(&format!("--set replicas={replicas}"));
        assert_eq!(release.client().await.layout().members().len(), replicas);
        assert_eq!(release.pod_ids()[..3], first_pods, "scaling restarts no pod");
        load.wait_for_rounds(100).await;
    }
    upgrade_without_a_failed_request(&release, &curl_as_root(certs));
    load.wait_for_rounds(100).await;

    run(&format!("kubectl delete pods {} --grace-period 1", release.selector("node")));
    release.wait_ready();
    load.wait_for_rounds(100).await;
    replace_a_volume(&release).await;
    load.wait_for_rounds(100).await;
    renew_the_certificates(&release).await;

    release.uninstall();
    run(&release.installation(&format!("{WITH_TLS} --set replicas=5,tls.generation=2")));
    load.wait_for_rounds(100).await;
    assert_eq!(release.starling("cluster status")["cluster"], status["cluster"]);

    begin_backups(&release).await;
    load.wait_for_rounds(100).await;
    load.end().await;
    // The lost volume is not declared, so the checker excuses no loss.
    let verdict = recorder.judge_members(&release.client().await, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
    eprintln!("{verdict}");
    restore_into_a_second_release(&release, &recorder).await;
    release.uninstall();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make kubernetes`"]
async fn an_open_release_upgrades_without_a_failed_request_and_never_replaces_lost_volumes_silently() {
    let release = Release::install("open-starling", "");
    run("helm test open-starling");
    upgrade_without_a_failed_request(&release, "http://open-starling:7480/buckets/curl/keys/k");

    release.upgrade("--set replicas=4");
    run("helm rollback open-starling --wait");
    assert_eq!(release.client().await.layout().members().len(), 3, "a rollback hands off data too");

    release.uninstall();
    run("kubectl delete pvc --selector app.kubernetes.io/instance=open-starling");
    assert!(!attempt(&release.installation("--timeout 5s")).status.success());
    eventually("the job refuses to create a cluster", || async {
        let logs = run(&format!("kubectl logs {} || true", release.selector("ring")));
        if logs.contains("lost or not mounted") { Ok(()) } else { Err(logs) }
    })
    .await;
    assert_eq!(release.starling("cluster status")["cluster"], json!(null));

    release.uninstall();
    run("kubectl delete configmap open-starling-initialised");
    run(&release.installation(""));
    run("helm test open-starling");
    release.uninstall();
}

async fn start_load(release: &Release, recorder: &Recorder) -> Load {
    let mut buckets = Vec::new();
    for _ in 0..4 {
        buckets.push(recorder.session(&release.client().await).bucket("load"));
    }
    Load::through_outages(buckets)
}

fn curl_as_root(certs: &Path) -> String {
    let certs = certs.display();
    format!(
        "--cacert {certs}/nodes-authority.crt --cert {certs}/client-root.crt --key {certs}/client-root.key \
         https://starling:7480/buckets/curl/keys/k"
    )
}

fn log_in_with_a_service_account(release: &Release, certs: &Path) {
    release.starling("user add default.cart --role writer");
    run("kubectl create serviceaccount cart");
    let whoami = run(&format!(
        "curl -sS --cacert {}/nodes-authority.crt --oauth2-bearer $(kubectl create token cart --audience starling) \
         https://starling:7480/v1/whoami",
        certs.display()
    ));
    assert!(whoami.contains(r#""user":"default.cart""#), "{whoami}");
}

/// `curl` writes through the Service, and does not retry. Its arguments end with a key, which gets a new suffix each time.
fn upgrade_without_a_failed_request(release: &Release, curl: &str) {
    let (is_over, curl, before) = (Arc::new(AtomicBool::new(false)), curl.to_owned(), release.pod_ids());
    let has_ended = Arc::clone(&is_over);
    let writer = thread::spawn(move || {
        let put = |number| {
            thread::sleep(Duration::from_millis(30));
            let arguments = format!("-sS --fail-with-body --max-time 20 -X PUT -d figs {curl}{number}");
            Command::new("curl").args(arguments.split(' ')).output().unwrap()
        };
        (0..).take_while(|_| !has_ended.load(Ordering::Relaxed)).map(put).collect::<Vec<_>>()
    });
    release.upgrade("--set settings.slow_request=2s");
    is_over.store(true, Ordering::Relaxed);
    let puts = writer.join().unwrap();
    let failed: Vec<_> = puts.iter().filter(|put| !put.status.success()).collect();
    eprintln!("{} of {} puts failed during the rolling upgrade", failed.len(), puts.len());
    assert!(failed.is_empty() && !puts.is_empty(), "{failed:?}");
    assert!(release.pod_ids().iter().all(|id| !before.contains(id)), "each pod is replaced");
}

async fn replace_a_volume(release: &Release) {
    run("kubectl delete pvc/data-starling-1 pod/starling-1");
    // The command fails until the new pod runs, and the old one counts as dead.
    wait_for_success("kubectl exec starling-0 -- starling node replace-disk starling-1").await;
    release.wait_ready();
    eventually("the node has its data again", || async {
        let status = release.starling("cluster status");
        let serves = list(&status["nodes"]).iter().filter(|node| text(&node["state"]) == "serving").count();
        if serves == 5 { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
}

async fn renew_the_certificates(release: &Release) {
    let pods = release.pod_ids();
    release.upgrade("--set tls.generation=2");
    for node in ["starling-0", "starling-4"] {
        let serial = "openssl x509 -noout -serial";
        let stored = format!("kubectl get secret starling-nodes -o jsonpath='{{.data.node-{node}\\.crt}}' | base64 -d");
        let served = format!("openssl s_client -connect {node}.starling-nodes:7480 </dev/null 2>/dev/null");
        let before_renewal = format!("helm get manifest starling --revision 2 | grep -F \"$({stored} | base64 -w0)\"");
        assert!(!attempt(&before_renewal).status.success(), "the certificate is new");
        wait_for_success(&format!("[ $({stored} | {serial}) = $({served} | {serial}) ]")).await;
    }
    assert_eq!(release.pod_ids(), pods, "a renewal restarts no pod");
}

async fn begin_backups(release: &Release) {
    run(&format!("kubectl apply --filename {MINIO}; kubectl wait --for condition=Ready pod/minio --timeout 2m"));
    release.upgrade(&format!("--set backup.target={TARGET},backup.credentials=s3,backup.continuous=true"));
    wait_for_success("kubectl logs deployment/starling-backup | grep 'full'").await;
}

/// Ends the continuous backup with a scheduled one, and compares each key of the load in both releases.
async fn restore_into_a_second_release(first: &Release, recorder: &Recorder) {
    first.upgrade("--set backup.continuous=false");
    run(
        "kubectl create job --from cronjob/starling-backup now; kubectl wait --for condition=Complete job/now --timeout 2m",
    );
    let second = Release::install("second-starling", "--set backup.credentials=s3,cli.enabled=true");
    run(&format!("kubectl exec deployment/second-starling-cli -- starling restore {TARGET}"));
    let (original, restored) = (first.client().await, second.client().await);
    for key in recorder.keys() {
        let read = async |client: &starling_client::Client| {
            texts(&client.bucket_named(key.bucket().clone()).get(key.key().clone()).await.unwrap())
        };
        assert_eq!(read(&restored).await, read(&original).await, "{key:?}");
    }
    second.uninstall();
}

async fn wait_for_success(line: &str) {
    eventually(line, || async {
        let output = attempt(line);
        if output.status.success() {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        Err(format!("{output:?}"))
    })
    .await;
}
