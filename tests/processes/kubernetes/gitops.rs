//! The GitOps mode, through `helm template | kubectl apply`.

use starling_checker::Assertion::{AcknowledgedWriteLost, ReplicasDiffer};
use starling_tests::Recorder;

use super::release::{Release, run, wait_for_success};
use super::{WITHOUT_TLS, curl_as_root, restart_without_a_failed_request, start_load};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make kubernetes`"]
async fn a_rendered_release_scales_and_upgrades_without_a_lost_write_and_never_replaces_lost_volumes() {
    let (release, recorder) = (Release::new("git-starling"), Recorder::default());
    let tls = release.make_secrets();
    let set = |values: &str| apply(&release, &format!("{tls},{values}"), "");
    set("replicas=3");
    release.assert_refuses_to_create_a_cluster().await;
    bootstrap(&release).await;
    let (load, first_pods) = (start_load(&release, &recorder).await, release.pod_ids());

    set("replicas=5");
    wait_for_members(&release, 5).await;
    release.wait_ready();
    load.wait_for_rounds(100).await;

    // A shrink in one apply stops members that hold data. It is reported, and the two applies recover from it.
    // The pod stops first here, because it could hand off the little data of this test while it shuts down.
    run("kubectl scale statefulset git-starling --replicas 4");
    run("kubectl wait --for delete pod/git-starling-4 --timeout 2m");
    set("replicas=4");
    release.wait_for_ring_log("git-starling-4 has to hand off its data").await;
    assert_eq!(run("kubectl get deployment git-starling-ring -o jsonpath='{.status.readyReplicas}'"), "");
    set("replicas=5,gitops.members=3");
    wait_for_members(&release, 3).await;
    set("replicas=3");
    run("kubectl wait --for delete pod/git-starling-3 pod/git-starling-4 --timeout 2m");
    run("kubectl delete pvc data-git-starling-3 data-git-starling-4");
    assert_eq!(release.pod_ids(), first_pods, "scaling restarts no pod");
    load.wait_for_rounds(100).await;

    restart_without_a_failed_request(&release, &curl_as_root(&release), || {
        set("image.tag=next");
        release.wait_ready();
    });
    wait_for_members(&release, 3).await;
    load.wait_for_rounds(100).await;
    load.end().await;
    eprintln!("{}", recorder.judge_members(&release.client().await, &[AcknowledgedWriteLost, ReplicasDiffer]).await);

    // Nothing of the release is left, and the values of its first apply come back.
    delete(&release, &tls);
    release.delete_volumes();
    set("replicas=3");
    release.assert_refuses_to_create_a_cluster().await;
    delete(&release, &tls);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make kubernetes`"]
async fn a_rendered_release_is_ready_while_its_other_region_is_down_and_pruning_keeps_its_data() {
    let small = format!("{WITHOUT_TLS},replicas=1,newCluster.replicationFactor=1,newCluster.partitions=8");
    let linked = |to| format!("{small},'regions.buckets={{carts}}',regions.links.{to}.address={to}-starling-link:7401");
    let (east, west) = (Release::new("east-starling"), Release::new("west-starling"));
    let prune = "--prune --selector app.kubernetes.io/instance=east-starling";
    apply(&east, &format!("{},cli.enabled=true", linked("west")), prune);
    bootstrap(&east).await;
    wait_for_members(&east, 1).await;
    east.starling("put carts alice figs");

    let pruned = apply(&east, &linked("west"), prune);
    let pruned: Vec<&str> = pruned.lines().filter(|line| line.ends_with("pruned")).collect();
    assert_eq!(pruned, ["deployment.apps/east-starling-cli pruned"]);
    run(&format!("{} | kubectl diff --filename -", east.template_command(&linked("west"))));

    apply(&west, &linked("east"), "--server-side");
    bootstrap(&west).await;
    wait_for_success("kubectl exec west-starling-0 -- starling get carts alice").await;
    delete(&east, &linked("west"));
    delete(&west, &linked("east"));
}

fn apply(release: &Release, helm_flags: &str, kubectl_flags: &str) -> String {
    run(&format!("{} | kubectl apply --filename - {kubectl_flags}", release.template_command(helm_flags)))
}

async fn bootstrap(release: &Release) {
    // The command fails until the pod runs.
    wait_for_success(&format!("kubectl exec deployment/{}-ring -- sh /tmp/bootstrap", release.name)).await;
    release.wait_ready();
}

async fn wait_for_members(release: &Release, count: usize) {
    run(&format!("kubectl rollout status deployment/{}-ring --timeout 5m", release.name));
    assert_eq!(release.client().await.layout().members().len(), count);
}

fn delete(release: &Release, helm_flags: &str) {
    run(&format!("{} | kubectl delete --filename - --cascade=foreground", release.template_command(helm_flags)));
}
