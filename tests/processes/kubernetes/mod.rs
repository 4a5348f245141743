//! The Helm chart on a real Kubernetes cluster. `make kubernetes` starts that cluster, and runs these tests in its network.

mod backup;
mod gitops;
mod install;
mod regions;
mod release;

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use starling_checker::Assertion::{AcknowledgedWriteLost, ReplicasDiffer};
use starling_tests::{Load, Recorder, eventually, list, text};

use self::release::{Release, attempt, run, wait_for_success};

const WITHOUT_TLS: &str = "--set tls.enabled=false,settings.tls=off";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make kubernetes`"]
async fn a_secure_release_loses_no_acknowledged_write_from_its_install_to_its_restore() {
    let release = Release::install("starling", "");
    run("helm test starling");
    let status = release.starling("cluster status");
    assert!(list(&status["nodes"]).iter().all(|node| node["zone"] == "west"), "{status}");
    let (certs, recorder) = (release.fetch_certs(), Recorder::default());
    log_in_as_the_notes_say(certs);
    log_in_with_a_service_account(&release, certs);
    let load = start_load(&release, &recorder).await;

    let first_pods = release.pod_ids();
    for replicas in [5, 3, 5] {
        release.upgrade(&format!("--set replicas={replicas}"));
        assert_eq!(release.client().await.layout().members().len(), replicas);
        assert_eq!(release.pod_ids()[..3], first_pods, "scaling restarts no pod");
        load.wait_for_rounds(100).await;
    }
    upgrade_without_a_failed_request(&release, "--set image.tag=next", &curl_as_root(&release));
    load.wait_for_rounds(100).await;

    run(&format!("kubectl delete pods {} --grace-period 1", release.selector("node")));
    release.wait_ready();
    load.wait_for_rounds(100).await;
    replace_a_volume(&release).await;
    load.wait_for_rounds(100).await;
    renew_the_certificates(&release).await;

    release.uninstall();
    run(&release.install_command("--set replicas=5,tls.generation=2"));
    load.wait_for_rounds(100).await;
    assert_eq!(release.starling("cluster status")["cluster"], status["cluster"]);

    backup::begin(&release);
    load.wait_for_rounds(100).await;
    let second = backup::restore_under_load(&release, &recorder).await;
    load.wait_for_rounds(100).await;
    load.end().await;
    // The test does not tell the checker about the deleted volume, so any lost write fails the test.
    let verdict = recorder.judge_members(&release.client().await, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
    eprintln!("{verdict}");
    backup::restore_the_final_state(&release, &second, &recorder).await;
    second.uninstall();
    release.uninstall();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make kubernetes`"]
async fn a_release_without_tls_upgrades_without_a_failed_request_and_never_replaces_lost_volumes_silently() {
    let release = Release::install("open-starling", WITHOUT_TLS);
    run("helm test open-starling");
    upgrade_without_a_failed_request(
        &release,
        "--set settings.slow_request=2s",
        "http://open-starling:7480/buckets/curl/keys/k",
    );

    release.upgrade("--set replicas=4");
    run("helm rollback open-starling --wait");
    assert_eq!(release.client().await.layout().members().len(), 3, "a rollback hands off data too");

    release.uninstall();
    release.delete_volumes();
    assert!(!attempt(&release.install_command(&format!("{WITHOUT_TLS} --timeout 5s"))).status.success());
    release.assert_refuses_to_create_a_cluster().await;

    release.uninstall();
    run("kubectl delete configmap open-starling-initialised");
    run(&release.install_command(WITHOUT_TLS));
    run("helm test open-starling");
    release.uninstall();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make kubernetes`"]
async fn a_running_release_is_secured_with_existing_secrets() {
    let release = Release::install("own-starling", WITHOUT_TLS);
    release.starling("put carts alice figs");
    let (tls, certs) = (release.make_secrets(), release.certs().display());
    release.assert_refuses_upgrade(&format!("{tls},settings.tls=require"), "settings.tls=prefer first");

    let plain = "http://own-starling:7480/buckets/curl/keys/plain";
    upgrade_without_a_failed_request(&release, &format!("{tls},settings.tls=prefer"), plain);
    upgrade_without_a_failed_request(&release, "--set settings.tls=require", &curl_as_root(&release));
    assert!(!attempt(&format!("curl --fail {plain}0")).status.success());
    let read =
        format!("curl --fail --cacert {certs}/nodes-authority.crt https://own-starling:7480/buckets/carts/keys/alice");
    assert!(!attempt(&read).status.success());
    assert_eq!(run(&format!("{read} --cert {certs}/client-root.crt --key {certs}/client-root.key")), "figs");
    release.assert_refuses_upgrade("--reset-values", "pass the former tls.source");
    run("helm test own-starling");
    release.uninstall();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make kubernetes`"]
async fn the_defaults_stop_the_upgrade_of_an_open_release_and_their_remedy_secures_it() {
    let release = Release::install("old-starling", WITHOUT_TLS);
    release.starling("put carts alice figs");
    release.assert_refuses_upgrade("--reset-values", "settings.tls=prefer first");
    // These are the values that `--reuse-values` takes from a release of chart 0.1.
    release.assert_refuses_upgrade("--reset-values --set tls.enabled=false", "settings.tls=off");

    let plain = "http://old-starling:7480/buckets/curl/keys/plain";
    upgrade_without_a_failed_request(&release, "--set tls.enabled=true,settings.tls=prefer", plain);
    release.upgrade("--set settings.tls=require");
    assert!(!attempt(&format!("curl --fail {plain}0")).status.success());
    release.starling("get carts alice");
    release.uninstall();
}

async fn start_load(release: &Release, recorder: &Recorder) -> Load {
    let mut buckets = Vec::new();
    for _ in 0..4 {
        buckets.push(recorder.session(&release.client().await).bucket("load"));
    }
    Load::through_outages(buckets)
}

fn curl_as_root(release: &Release) -> String {
    let (name, certs) = (release.name, release.certs().display());
    format!(
        "--cacert {certs}/nodes-authority.crt --cert {certs}/client-root.crt --key {certs}/client-root.key \
         https://{name}:7480/buckets/curl/keys/k"
    )
}

fn log_in_as_the_notes_say(directory: &Path) {
    let commands = run("helm get notes starling | grep -E 'nodes.crt|alice'");
    let printed = run(&format!("cd {}\n{commands}", directory.display()));
    let read = format!(
        "curl -sS --fail --cacert {}/nodes.crt https://starling:7480/buckets/helm-test/keys/probe",
        directory.display()
    );
    let anonymous = String::from_utf8(attempt(&read).stderr).unwrap();
    assert!(anonymous.contains("401"), "{anonymous}");
    run(&format!("{read} --oauth2-bearer {}", printed.lines().last().unwrap()));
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

fn upgrade_without_a_failed_request(release: &Release, flags: &str, curl_arguments: &str) {
    restart_without_a_failed_request(release, curl_arguments, || release.upgrade(flags));
}

/// Upgrades while curl writes through the Service without retries. `curl_arguments` ends with the URL of a key, and each
/// request appends a new number to that URL.
fn restart_without_a_failed_request(release: &Release, curl_arguments: &str, upgrade: impl FnOnce()) {
    let (upgrade_ended, curl, before) =
        (Arc::new(AtomicBool::new(false)), curl_arguments.to_owned(), release.pod_ids());
    let upgrade_ended_for_writer = Arc::clone(&upgrade_ended);
    let writer = thread::spawn(move || {
        let put = |number| {
            thread::sleep(Duration::from_millis(30));
            let arguments = format!("-sS --fail-with-body --max-time 20 -X PUT -d figs {curl}{number}");
            Command::new("curl").args(arguments.split(' ')).output().unwrap()
        };
        (0..).take_while(|_| !upgrade_ended_for_writer.load(Ordering::Relaxed)).map(put).collect::<Vec<_>>()
    });
    upgrade();
    upgrade_ended.store(true, Ordering::Relaxed);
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
