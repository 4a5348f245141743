//! Links between secure clusters, each with its own CAs.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::{Value, json};
use starling_client::{Bucket, ControlClient};
use starling_core::layout::BucketRules;
use starling_core::object::SiblingMode;
use starling_core::region::{LinkChange, LinkOptions, LinkRequest, Patterns};
use starling_proto::access::AccessCommand;
use starling_proto::call_within;
use starling_proto::control::{ControlChannel, call};
use starling_proto::hello::{Class, Hello, ProtocolRange};
use starling_proto::network::{Tcp, dial};
use starling_proto::region::RegionError;
use starling_security::CERTIFICATE_LIFETIME;
use starling_tests::{Cluster, Starling, eventually, text, texts};

use crate::security::WITHIN;
use crate::security::certificates::wait_logged;

const USER: &str = "link";
const LINKED: &str = "carts*";

#[tokio::test(flavor = "multi_thread")]
async fn a_signed_context_works_in_the_other_region_after_its_own_region_is_lost() {
    let (mut eu, mut us) = tokio::join!(secure_node(), secure_node());
    let (carts, salaries) = (bucket(&eu, "carts").await, bucket(&eu, "salaries").await);
    let before_link = carts.put("alice", "apples").await.unwrap().context();
    for (one, name, other) in [(&eu, "us", &us), (&us, "eu", &eu)] {
        add_link_user(other, USER, LINKED).await;
        copy_certificates(one, name, other);
        eventually("the region is linked", || link(one, name, other, LINKED)).await;
    }
    let retired = carts.put("alice", "figs").context(before_link).await.unwrap().context();
    wait_stored(&us, 1).await;
    Starling::of(&eu).json(0, &["cluster", "context-key", "rotate", "--retire-old"]);
    wait_stored(&us, 2).await;
    let context = carts.get("alice").await.unwrap().context();
    let unlinked = salaries.put("alice", "1").await.unwrap().context();
    let carts = bucket(&us, "carts").await;
    eventually("the value arrives", || async {
        let read = carts.get("alice").await.map_err(|error| error.to_string())?;
        if texts(&read) == ["figs"] { Ok(()) } else { Err(format!("{read:?}")) }
    })
    .await;

    let renewed = eu.certs().renew(&format!("client-{USER}"), CERTIFICATE_LIFETIME / 2).unwrap().expires;
    copy_certificates(&us, "eu", &eu);
    eventually("a connected link reports its renewed certificate", || async {
        let status = us.control(1).await.unwrap().ask(call::regions(), WITHIN).await.unwrap();
        if status.links[0].certificate_expires == Some(renewed) { Ok(()) } else { Err(format!("{status:?}")) }
    })
    .await;

    eu.kill(1);
    us.kill(1);
    us.restart(1).await;
    let (carts, salaries) = (bucket(&us, "carts").await, bucket(&us, "salaries").await);
    assert_refused(carts.put("alice", "beans").context(retired).await, "retired");
    assert_refused(salaries.put("alice", "2").context(unlinked).await, "another cluster");
    let own = carts.put("alice", "pears").context(context.clone()).await.unwrap().context();
    assert_eq!(texts(&carts.get("alice").await.unwrap()), ["pears"]);

    us.control(1).await.unwrap().try_ask(call::unlink_region("eu".parse().unwrap()), WITHIN).await.unwrap();
    carts.put("alice", "plums").context(own).await.unwrap();
    assert_eq!(texts(&carts.get("alice").await.unwrap()), ["plums"]);
    carts.put("alice", "dates").context(context).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_needs_a_user_of_the_other_region_who_can_do_nothing_else() {
    let (eu, us, open) = tokio::join!(secure_node(), secure_node(), Cluster::start(1));
    add_link_user(&us, USER, LINKED).await;
    assert_refused(link(&eu, "us", &us, LINKED).await, "starling certs client");
    copy_certificates(&eu, "us", &eu);
    assert_refused(link(&eu, "us", &us, LINKED).await, "certificate");
    copy_certificates(&eu, "us", &us);
    assert_refused(link(&eu, "us", &open, LINKED).await, "TLS");
    assert_refused(link(&eu, "us", &us, "*").await, "`replicate:*`");
    link(&eu, "us", &us, LINKED).await.unwrap();

    let carts = us.client_of(USER).await.with_timeout(WITHIN).bucket("carts").unwrap();
    assert_refused(carts.get("alice").await, "may not read");
    assert_refused(carts.put("alice", "apples").await, "may not write");
    let control = ControlClient::connect_over(&us.tls_of(USER), us.address(1)).await.unwrap();
    assert_refused(control.ask(call::regions(), WITHIN).await, "permission denied");
    let inventory = control.ask(call::link_inventory(patterns("salaries")), WITHIN).await.unwrap();
    assert!(matches!(inventory, Err(RegionError::Denied(_))), "{inventory:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_closes_its_connection_when_the_ca_of_the_gateway_is_retired() {
    let (eu, us) = tokio::join!(secure_node(), secure_node());
    for (one, name, other) in [(&eu, "us", &us), (&us, "eu", &eu)] {
        add_link_user(other, USER, LINKED).await;
        copy_certificates(one, name, other);
        eventually("the region is linked", || link(one, name, other, LINKED)).await;
    }
    bucket(&eu, "carts").await.put("alice", "figs").await.unwrap();
    let carts = bucket(&us, "carts").await;
    eventually("the value arrives", || async {
        let read = carts.get("alice").await.map_err(|error| error.to_string())?;
        if texts(&read) == ["figs"] { Ok(()) } else { Err(format!("{read:?}")) }
    })
    .await;

    // Any other CA will do as the replacement.
    let ca = eu.certs().path().join("nodes-authority.crt");
    fs::copy(ca, eu.certs().path().join("regions/us/nodes-authority.crt")).unwrap();
    wait_logged(&eu, 1, "closing the connections whose CA is no longer trusted").await;
    eventually("the link is refused at its next dial", || async {
        let status = format!("{:?}", eu.control(1).await.unwrap().ask(call::regions(), WITHIN).await.unwrap());
        if status.contains("not signed by a trusted authority") { Ok(()) } else { Err(status) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_user_restores_past_an_undrained_link_and_a_restored_bucket_is_not_linked_to_a_used_one() {
    let (eu, us) = tokio::join!(secure_node(), secure_node());
    add_link_user(&us, USER, "*").await;
    copy_certificates(&eu, "us", &us);
    bucket(&eu, "carts").await.put("alice", "apples").await.unwrap();
    eventually("the region is linked", || link(&eu, "us", &us, LINKED)).await;
    let starling = Starling::of(&eu);
    let target = starling.home().join("backup");
    let target = target.to_str().unwrap();
    starling.json(0, &["backup", "create", target]);

    assert!(
        text(&starling.error(1, &["restore", target, "--link-timeout", "1ms"])["message"]).contains("have not drained")
    );
    // This user cannot see the links, and has to wait for them too.
    eu.tls_of("alice");
    eu.add_user("alice", &["read", "write", "list", "settings"], None).await;
    let refused = starling.run(&["restore", target, "--link-timeout", "1ms", "--user", "alice"]);
    assert!(refused.code != Some(0) && refused.stderr.contains("have not drained"), "{}", refused.stderr);

    starling.json(0, &["restore", target, "--into", "copy"]);
    assert_eq!(starling.json(0, &["bucket", "show", "copy"])["settings"], json!([]));
    starling.json(0, &["bucket", "set", "copy", "--max-siblings", "5", "--feed", "off"]);
    bucket(&us, "copy").await.put("alice", "apples").await.unwrap();
    assert_refused(link(&eu, "us", &us, "copy").await, "restored from a backup");
}

#[tokio::test(flavor = "multi_thread")]
async fn protocol_1_reads_the_layout_log_past_whole_pages_of_link_entries() {
    let (eu, us) = tokio::join!(Cluster::start(1), Cluster::start(1));
    eventually("the region is linked", || link(&eu, "us", &us, LINKED)).await;
    let control = eu.control(1).await.unwrap();
    for change in [LinkChange::Pause, LinkChange::Resume].repeat(6) {
        control.try_ask(call::change_link("us".parse().unwrap(), change), WITHIN).await.unwrap();
    }
    let hello = Hello { protocols: ProtocolRange { oldest: 1, newest: 1 }, ..Hello::of_client(Class::Control, None) };
    let (stream, answer) = dial(&Tcp, eu.address(1), &hello, WITHIN).await.unwrap();
    let released = ControlChannel::spawn(stream, &answer);
    let before = control.log(WITHIN).await.unwrap();
    let rest = call::log(before.last().unwrap().epoch);
    assert!(released.ask(call_within(WITHIN), &rest).await.unwrap().unwrap().is_empty());

    let rules = BucketRules { replicas: None, mode: SiblingMode::LastWriteWins };
    control.try_ask(call::change_rules("cache".parse().unwrap(), rules), WITHIN).await.unwrap().unwrap();
    let added = control.log(WITHIN).await.unwrap()[before.len()].epoch;
    let page = released.ask(call_within(WITHIN), &rest).await.unwrap().unwrap();
    assert_eq!(page.first().map(|entry| entry.epoch), Some(added));
}

/// Adds a user who may only replicate. [`Cluster::add_user`] takes only the permissions of protocol 1.
pub(super) async fn add_link_user(cluster: &Cluster, user: &str, pattern: &str) {
    cluster.add_user(user, &["metrics"], None).await;
    let grants = [format!("replicate:{pattern}").parse().unwrap()].into();
    let replace = AccessCommand::SetRole { role: Cluster::role_of(user), grants };
    cluster.control(1).await.unwrap().ask_access(call::change_access(replace), WITHIN).await.unwrap();
}

async fn secure_node() -> Cluster {
    Cluster::builder(1).secure().partitions(8).start().await
}

async fn bucket(cluster: &Cluster, name: &str) -> Bucket {
    cluster.patient_client().await.bucket(name).unwrap()
}

/// Gives `one` the files of `issuer` for its link `name`.
fn copy_certificates(one: &Cluster, name: &str, issuer: &Cluster) {
    issuer.tls_of(USER);
    let directory = one.certs().path().join("regions").join(name);
    fs::create_dir_all(&directory).unwrap();
    for file in ["nodes-authority.crt".to_owned(), format!("client-{USER}.crt"), format!("client-{USER}.key")] {
        fs::copy(issuer.certs().path().join(&file), directory.join(&file)).unwrap();
    }
}

fn patterns(pattern: &str) -> Patterns {
    Patterns([pattern.parse().unwrap()].into())
}

async fn link(one: &Cluster, name: &str, other: &Cluster, pattern: &str) -> Result<(), String> {
    let (name, addresses) = (name.parse().unwrap(), other.addresses().to_vec());
    let request = LinkRequest { name, addresses, buckets: patterns(pattern), rate: None };
    let control = one.control(1).await.unwrap();
    control.try_ask(call::link_region(request, LinkOptions::default()), WITHIN).await.map_err(|error| error.to_string())
}

/// Waits until the oldest stored key of the other region has this generation.
async fn wait_stored(cluster: &Cluster, generation: u32) {
    let path = cluster.data_dir(1).join("region-keys.json");
    eventually("the node stores the other region's key", || async {
        let file: Value = serde_json::from_slice(&fs::read(&path).map_err(|error| error.to_string())?).unwrap();
        let oldest = &file["regions"][0]["keys"][0][0];
        if *oldest == generation { Ok(()) } else { Err(format!("it has generation {oldest}")) }
    })
    .await;
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
}

#[track_caller]
fn assert_refused<T>(result: Result<T, impl ToString>, expected: &str) {
    let Err(error) = result else { panic!("it was not refused with `{expected}`") };
    let message = error.to_string();
    assert!(message.contains(expected), "{message}");
}
