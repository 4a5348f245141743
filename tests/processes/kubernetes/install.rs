//! Installs that time out. Flux and `--rollback-on-failure` uninstall before the next attempt, and other tools upgrade.

use super::release::{Release, attempt, run, wait_for_success};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make kubernetes`"]
async fn an_install_whose_pods_cannot_start_is_repeatable_with_and_without_an_uninstall() {
    let release = Release::new("again-starling");
    time_out(&release, "--set image.tag=missing");
    release.uninstall();
    time_out(&release, "--set image.tag=missing");
    time_out(&release, "--set image.tag=missing");
    run(&release.repeatable_install_command(""));
    run("helm test again-starling");
    uninstall_and_find_only_the_ca_and_the_mark(&release).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make kubernetes`"]
async fn an_unfinished_install_creates_no_second_cluster_and_an_uninstall_leaves_no_job() {
    let release = store_data_after_a_timeout("late-starling");
    release.uninstall();
    run(&release.install_command(""));
    release.starling("get carts alice");

    // The job that runs before an upgrade cannot start with this image.
    let upgrade = release.upgrade_command("--timeout 15s --set image.tag=missing");
    assert!(!attempt(&upgrade).status.success());
    run("helm rollback late-starling --wait");
    assert!(!attempt(&upgrade).status.success());
    run("kubectl get job late-starling-shrink");
    uninstall_and_find_only_the_ca_and_the_mark(&release).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make kubernetes`"]
async fn a_repeated_install_never_replaces_the_lost_volumes_of_an_unfinished_install() {
    let release = store_data_after_a_timeout("lost-starling");
    release.uninstall();
    release.delete_volumes();
    time_out(&release, "");
    release.assert_refuses_to_create_a_cluster().await;

    // With neither the job nor the mark, only the operator knows whether there was a cluster.
    release.uninstall();
    run("kubectl delete configmap lost-starling-initialised");
    let refusal = String::from_utf8(attempt(&release.install_command("")).stderr).unwrap();
    let (_, command) = refusal.split_once("If it has stored data:").expect(&refusal);
    run(command.lines().next().unwrap());
    time_out(&release, "");
    release.uninstall();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make kubernetes`"]
async fn an_install_asks_the_operator_if_the_job_of_the_last_attempt_has_failed() {
    let release = Release::new("failed-starling");
    time_out(&release, "--set image.tag=missing");
    run(r#"kubectl patch job failed-starling-ring --patch '{"spec":{"activeDeadlineSeconds":1}}'"#);
    wait_for_success("kubectl wait job/failed-starling-ring --for condition=Failed").await;
    release.uninstall();
    let refusal = String::from_utf8(attempt(&release.install_command("")).stderr).unwrap();
    assert!(refusal.contains("If it has stored data:"), "{refusal}");
    release.delete_volumes();
}

/// Runs an install that creates the release's objects, and gives up before the pods are ready.
fn time_out(release: &Release, flags: &str) {
    let output = attempt(&release.repeatable_install_command(&format!("--timeout 3s {flags}")));
    let has_objects = attempt(&format!("kubectl get statefulset/{0} job/{0}-ring", release.name)).status.success();
    assert!(!output.status.success() && has_objects, "{output:?}");
}

fn store_data_after_a_timeout(name: &'static str) -> Release {
    let release = Release::new(name);
    time_out(&release, "");
    release.wait_ready();
    release.starling("put carts alice figs");
    release
}

async fn uninstall_and_find_only_the_ca_and_the_mark(release: &Release) {
    release.uninstall();
    let name = release.name;
    let names = format!("kubectl get jobs,configmaps --selector app.kubernetes.io/instance={name} --output name");
    wait_for_success(&format!("[ \"$({names} | xargs)\" = 'configmap/{name}-ca configmap/{name}-initialised' ]")).await;
}
