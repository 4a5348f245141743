//! Users, roles and keys reach every node, and a node that was away does not serve users from its stale state.

use std::time::Duration;

use serde_json::Value;
use starling_admin::key_rotation::rotate;
use starling_client::{ClientError, ClientTls, Login};
use starling_core::change::Change;
use starling_core::keyring::KeyPurpose;
use starling_proto::access::{AccessRequest, KeySummaries};
use starling_proto::login::DeniedKind;
use starling_tests::{Admission, Cluster, eventually, password_login};

use crate::security::WITHIN;

const HOUR: Duration = Duration::from_secs(3600);
/// A pause that is long enough for a node to notice. A node considers itself paused after 5 s without a timer tick.
const LONG_PAUSE: Duration = Duration::from_secs(6);
const PASSWORD: &str = "correct horse battery";

fn remove(user: &str) -> AccessRequest {
    AccessRequest::RemoveUser(user.parse().unwrap())
}

/// Adds a user who may read `carts`. Returns its three ways to log in.
async fn add_reader(cluster: &Cluster, user: &str) -> [ClientTls; 3] {
    cluster.add_user(user, &["read:carts"], Some(PASSWORD)).await;
    let token = cluster.create_token(user, HOUR).await.token;
    [cluster.tls_of(user), cluster.tls_with(password_login(user, PASSWORD)), cluster.tls_with(Login::Token(token))]
}

/// Logs in and reads, once.
async fn attempt(cluster: &Cluster, index: usize, tls: &ClientTls) -> Admission {
    match cluster.try_log_in(index, tls).await {
        Ok(connection) => connection.read("carts").await,
        Err(refusal) => refusal,
    }
}

/// Checks that each login is admitted, once the node stops answering "try later".
async fn assert_served(cluster: &Cluster, index: usize, logins: &[ClientTls]) {
    for tls in logins {
        assert_eq!(Admission::settled(|| attempt(cluster, index, tls)).await, Ok(()), "n{index}, {:?}", tls.login());
    }
}

/// Repeats the attempt without pauses until the node denies it with `kind`. Fails if the attempt is admitted even once.
async fn never_admitted_until<F: Future<Output = Admission>>(kind: DeniedKind, mut attempt: impl FnMut() -> F) {
    eventually("the node denies it", || {
        let admission = attempt();
        async move {
            let admission = admission.await;
            assert_ne!(admission, Admission::Admitted, "the node has served a removed user");
            if admission.kind() == Some(kind) { Ok(()) } else { Err(format!("{admission:?}")) }
        }
    })
    .await;
}

async fn assert_never_served(cluster: &Cluster, index: usize, logins: &[ClientTls], until: DeniedKind) {
    let each = logins.iter().map(|tls| never_admitted_until(until, move || attempt(cluster, index, tls)));
    futures::future::join_all(each).await;
}

/// Waits until all members have caught up. A member that is killed before its first catch-up cannot help the others
/// catch up after its restart.
async fn wait_all_caught_up(cluster: &Cluster, logins: &[ClientTls]) {
    for index in 1..=cluster.size() {
        assert_served(cluster, index, logins).await;
    }
}

/// Three nodes that are all down, and the logins of alice and bob. Only n1 and n2 know that alice was removed.
async fn stopped_after_n3_missed_a_removal() -> (Cluster, [ClientTls; 3], [ClientTls; 3]) {
    let mut cluster = Cluster::start_secure(3).await;
    let (alice, bob) = (add_reader(&cluster, "alice").await, add_reader(&cluster, "bob").await);
    wait_all_caught_up(&cluster, &alice).await;
    cluster.kill(3);
    cluster.change_access(remove("alice")).await;
    cluster.kill(1);
    cluster.kill(2);
    (cluster, alice, bob)
}

async fn keys_of(cluster: &Cluster, index: usize) -> Result<KeySummaries, String> {
    async { cluster.control(index).await?.keyrings(WITHIN).await }.await.map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_made_while_a_minority_is_down_are_heeded_there_from_the_first_answer() {
    let mut cluster = Cluster::start_secure(5).await;
    let alice = add_reader(&cluster, "alice").await;
    wait_all_caught_up(&cluster, &alice).await;
    cluster.kill(4);
    cluster.kill(5);
    let missing = cluster.change_access(remove("alice")).await.missing;
    assert!(missing.ends_with(&[Cluster::name(4), Cluster::name(5)]), "{missing:?}");
    let bob = add_reader(&cluster, "bob").await;

    // Start both stale nodes together. They must not catch up by confirming each other's old state.
    cluster.launch(4);
    cluster.launch(5);
    let denied = |index| assert_never_served(&cluster, index, &alice, DeniedKind::Unauthenticated);
    tokio::join!(denied(4), denied(5));
    for index in 1..=5 {
        denied(index).await;
        assert_served(&cluster, index, &bob).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_restarts_alone_serves_only_root_until_it_has_heard_another_member() {
    let (mut cluster, alice, bob) = stopped_after_n3_missed_a_removal().await;

    cluster.launch(3);
    assert_never_served(&cluster, 3, &alice, DeniedKind::NotReady).await;
    assert_served(&cluster, 3, &[cluster.tls_of("root")]).await;
    // A stale node can catch up from any member that knows the change. n2 is not the node that accepted it.
    cluster.launch(2);
    assert_never_served(&cluster, 3, &alice, DeniedKind::Unauthenticated).await;
    assert_served(&cluster, 3, &bob).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_has_lost_its_users_does_not_vouch_for_a_node_that_was_away() {
    let (mut cluster, alice, bob) = stopped_after_n3_missed_a_removal().await;
    std::fs::remove_file(cluster.data_dir(2).join("security.json")).unwrap();

    cluster.launch(2);
    cluster.launch(3);
    eventually("the two have synced", || async {
        let (of_n2, of_n3) = (keys_of(&cluster, 2).await?, keys_of(&cluster, 3).await?);
        let view = cluster.view(3).await.map_err(|error| error.to_string())?;
        let sees_n2 = view.peers.iter().any(|peer| peer.name == Cluster::name(2) && peer.alive);
        if of_n2 == of_n3 && sees_n2 { Ok(()) } else { Err(format!("{view:?}")) }
    })
    .await;
    assert_never_served(&cluster, 3, &alice, DeniedKind::NotReady).await;
    cluster.launch(1);
    for index in [3, 2] {
        assert_never_served(&cluster, index, &alice, DeniedKind::Unauthenticated).await;
        assert_served(&cluster, index, &bob).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_paused_never_serves_a_user_who_was_removed_meanwhile() {
    let mut cluster = Cluster::start_secure(3).await;
    let (alice, bob) = (add_reader(&cluster, "alice").await, add_reader(&cluster, "bob").await);
    wait_all_caught_up(&cluster, &alice).await;
    let open = cluster.log_in(3, &alice[0]).await.unwrap();
    assert_eq!(Admission::settled(|| open.read("carts")).await, Ok(()));
    cluster.pause(3);
    let (changed, ()) = tokio::join!(cluster.change_access(remove("alice")), tokio::time::sleep(LONG_PAUSE));
    assert_eq!(changed.missing, [Cluster::name(3)]);
    // Kill the other nodes, so that none can tell n3 of the change when it resumes. A call is already waiting in its
    // socket.
    cluster.kill(1);
    cluster.kill(2);
    let mut waiting = Box::pin(open.read("carts"));
    assert!(tokio::time::timeout(Duration::from_millis(100), &mut waiting).await.is_err());

    cluster.resume(3);
    assert_ne!(waiting.await, Admission::Admitted);
    never_admitted_until(DeniedKind::NotReady, || open.read("carts")).await;
    assert_never_served(&cluster, 3, &alice, DeniedKind::NotReady).await;
    cluster.launch(2);
    never_admitted_until(DeniedKind::Unauthenticated, || open.read("carts")).await;
    assert_never_served(&cluster, 3, &alice, DeniedKind::Unauthenticated).await;
    assert_served(&cluster, 3, &bob).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn users_survive_the_loss_of_the_disk_that_took_them_and_a_crash_of_all_nodes() {
    let mut cluster = Cluster::start_secure(3).await;
    let (alice, bob) = (add_reader(&cluster, "alice").await, add_reader(&cluster, "bob").await);
    cluster.change_access_through(1, remove("alice")).await.unwrap();
    let keys = keys_of(&cluster, 1).await.unwrap();
    cluster.kill_all();
    cluster.wipe(1);

    for index in [2, 3, 1] {
        cluster.launch(index);
    }
    for index in [2, 3, 1] {
        assert_never_served(&cluster, index, &alice, DeniedKind::Unauthenticated).await;
        assert_served(&cluster, index, &bob).await;
        assert_eq!(keys_of(&cluster, index).await.unwrap(), keys, "n{index}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_without_a_majority_says_so_and_spreads_when_the_others_are_back() {
    let mut cluster = Cluster::start_secure(3).await;
    let alice = add_reader(&cluster, "alice").await;
    wait_all_caught_up(&cluster, &alice).await;
    cluster.kill(2);
    cluster.kill(3);
    let error = cluster.change_access_through(1, remove("alice")).await.unwrap_err();
    let text = error.to_string();
    assert!(
        matches!(error, ClientError::Incomplete(_)) && text.contains("no majority") && text.contains("n2, n3"),
        "{text}"
    );
    assert_never_served(&cluster, 1, &alice, DeniedKind::Unauthenticated).await;
    eventually("the audit log has the failure", || async {
        let lines = cluster.audit_lines(1);
        let is_failure = |line: &Value| line["action"] == "replicate: remove user alice" && line["outcome"] == "failed";
        if lines.iter().any(is_failure) { Ok(()) } else { Err(format!("{lines:?}")) }
    })
    .await;

    cluster.launch(2);
    cluster.launch(3);
    for index in [2, 3] {
        // The change was not acknowledged, so these two nodes may serve alice for a moment.
        eventually("the change has spread", || async {
            let admission = attempt(&cluster, index, &alice[0]).await;
            if admission.kind() == Some(DeniedKind::Unauthenticated) { Ok(()) } else { Err(format!("{admission:?}")) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_stops_before_the_switch_while_a_member_is_down_and_continues_with_the_same_key() {
    let mut cluster = Cluster::start_secure(3).await;
    cluster.add_user("alice", &[], None).await;
    cluster.kill(3);
    let control = cluster.control(1).await.unwrap();
    let stopped = rotate(&control, KeyPurpose::Gossip, true, Duration::ZERO).await.unwrap_err().to_string();
    assert!(stopped.contains("not in use yet") && stopped.contains("n3"), "{stopped}");
    assert_eq!(keys_of(&cluster, 1).await.unwrap().gossip.in_use.0, 1);

    cluster.restart(3).await;
    let report = rotate(&control, KeyPurpose::Gossip, true, WITHIN).await.unwrap();
    assert_eq!((report.in_use, report.accepted), (2, vec![2]));
    assert_eq!(keys_of(&cluster, 3).await, keys_of(&cluster, 1).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_joins_later_learns_the_users_and_the_keys() {
    let mut cluster = Cluster::builder(4).secure().members(3).start().await;
    cluster.kill(4);
    cluster.wipe(4);
    let (alice, bob) = (add_reader(&cluster, "alice").await, add_reader(&cluster, "bob").await);
    cluster.change_access(remove("alice")).await;
    for purpose in [KeyPurpose::Gossip, KeyPurpose::Contexts] {
        assert_eq!(rotate(&cluster.control(1).await.unwrap(), purpose, true, WITHIN).await.unwrap().accepted, [2]);
    }
    let keys = keys_of(&cluster, 1).await;

    cluster.launch(4);
    let join = [Change::Join { name: Cluster::name(4), weight: 1 }];
    let control = cluster.control(1).await.unwrap();
    let stage = || async { control.stage(join.to_vec(), WITHIN).await.map_err(|error| error.to_string()) };
    eventually("the members know the new node", stage).await;
    let version = cluster.change(1, join.to_vec()).await;
    cluster.mark_joined(4);
    cluster.wait_settled(4, version).await;

    assert_never_served(&cluster, 4, &alice, DeniedKind::Unauthenticated).await;
    assert_served(&cluster, 4, &bob).await;
    assert_eq!((keys_of(&cluster, 1).await, keys_of(&cluster, 4).await), (keys.clone(), keys));
}
