//! Calls every method of every service, with and without the permission that it needs.
//!
//! A new method cannot be forgotten: the `match` expressions here name every method. The requests come from
//! `wire.golden`, and their number is checked against the number of methods.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use starling_core::codec;
use starling_core::region::{LinkOptions, LinkRequest, Patterns};
use starling_proto::access::AccessRequest;
use starling_proto::call_within;
use starling_proto::calls::client::{self, Caller};
use starling_proto::compat::control::{ControlServiceRequest, ControlServiceResponse};
use starling_proto::compat::data::{DataServiceRequest as OldData, DataServiceResponse as OldDataResponse};
use starling_proto::control::call::{link_inventory, link_region};
use starling_proto::control::{ControlRequest, ControlResponse};
use starling_proto::data::{DataServiceRequest as Data, DataServiceResponse, PutRequest};
use starling_proto::hello::{Class, Hello, HelloError, HelloRefused, NodeIdentity, ProtocolRange};
use starling_proto::index::IndexCommand;
use starling_proto::login::{Denied, DeniedKind};
use starling_proto::network::{Network, Tcp, dial};
use starling_proto::peer::{PeerServiceRequest as Peer, PeerServiceResponse};
use starling_proto::range::RangeContents;
use starling_proto::region::RegionError;
use starling_proto::scan::ScanContents;
use starling_proto::transaction::ActionKind;
use starling_security::{NodeTls, PlainText};
use starling_tests::{Admission, Cluster, eventually};
use tarpc::RequestName;
use tarpc::client::stub::Stub as _;

use crate::security::WITHIN;
use crate::security::regions::add_link_user;

const GOLDEN: &str = include_str!("../../../../proto/tests/wire.golden");
const DATA_GOLDEN: &str = include_str!("../../../../proto/tests/data.golden");
const PEER_GOLDEN: &str = include_str!("../../../../proto/tests/peer.golden");
const CONTROL_GOLDEN: &str = include_str!("../../../../proto/tests/control.golden");

/// The permission that a method needs. All examples use the bucket `carts`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Right {
    Login,
    /// Any permission on the bucket.
    AnyOnBucket,
    Read,
    Write,
    ReadAndWrite,
    List,
    ListAndRead,
    Settings,
    Metrics,
    Operate,
    Admin,
    /// The handler checks this permission, and puts a refusal into its reply.
    Replicate,
    Node,
}

/// For each permission, one user has only that permission, and another user has all the others.
const USERS: [(&str, &[&str]); 17] = [
    ("nothing", &[]),
    ("only-read", &["read:carts"]),
    ("only-write", &["write:carts"]),
    ("read-write", &["read:carts", "write:carts"]),
    ("only-list", &["list:carts"]),
    ("list-read", &["list:carts", "read:carts"]),
    ("only-settings", &["settings:carts"]),
    ("only-metrics", &["metrics"]),
    ("only-operate", &["operate"]),
    ("only-admin", &["admin"]),
    ("no-read", &["read:other", "write", "list", "settings", "operate"]),
    ("no-write", &["read", "write:other", "list", "settings", "operate"]),
    ("no-list", &["read", "write", "list:other", "settings", "operate"]),
    ("no-settings", &["read", "write", "list", "settings:other", "operate"]),
    ("no-metrics", &["read", "write", "list", "settings"]),
    ("no-operate", &["read", "write", "list", "settings", "metrics"]),
    ("no-admin", &["read", "write", "list", "settings", "operate"]),
];
/// A removed user, who was an administrator when it connected.
const REMOVED: &str = "removed";
/// The user of a linked region, who may replicate all buckets.
const REGION: &str = "only-replicate";
/// A caller with the certificate of a node.
const NODE: &str = "node";

impl Right {
    /// A caller that has this permission, and the callers that lack it.
    fn callers(self) -> (&'static str, &'static [&'static str]) {
        match self {
            Right::Login => ("nothing", &[]),
            Right::AnyOnBucket => ("only-write", &["nothing"]),
            Right::Read => ("only-read", &["no-read"]),
            Right::Write => ("only-write", &["no-write"]),
            Right::ReadAndWrite => ("read-write", &["no-read", "no-write"]),
            Right::List => ("only-list", &["no-list"]),
            Right::ListAndRead => ("list-read", &["no-list", "no-read"]),
            Right::Settings => ("only-settings", &["no-settings"]),
            Right::Metrics => ("only-metrics", &["no-metrics"]),
            Right::Operate => ("only-operate", &["no-operate"]),
            Right::Admin => ("only-admin", &["no-admin"]),
            Right::Replicate => (REGION, &[]),
            Right::Node => (NODE, &["root", "only-admin"]),
        }
    }

    fn of_data(request: &Data) -> Right {
        let reads = |put: &PutRequest| {
            put.condition.is_some() || put.options.operation.is_some() || put.options.precondition.is_some()
        };
        match request {
            Data::Buckets { .. } | Data::Layout { .. } => Right::Login,
            // A feed that the user may not read gets no page.
            Data::Feeds { .. } => Right::Login,
            // The example is `ListTables`.
            Data::Dynamodb { .. } => Right::Login,
            Data::Get { .. } | Data::Locate { .. } => Right::Read,
            Data::Put { request } if reads(request) => Right::ReadAndWrite,
            Data::Put { .. } => Right::Write,
            Data::Keys { .. } => Right::List,
            Data::GetMany { .. } | Data::Snapshot { .. } => Right::Read,
            Data::Transact { request } => {
                let actions = || request.actions.iter();
                if actions().all(|action| action.kind == ActionKind::Check) {
                    Right::Read
                } else if actions().all(|action| matches!(action.kind, ActionKind::Set(_)) && !action.has_condition()) {
                    Right::Write
                } else {
                    Right::ReadAndWrite
                }
            }
            Data::PutMany { request } if request.body.iter().any(reads) => Right::ReadAndWrite,
            Data::PutMany { .. } => Right::Write,
            Data::Scan { request } if request.contents == ScanContents::default() => Right::List,
            Data::Range { request } => match request.contents {
                RangeContents::Count | RangeContents::Entries { values: false, contexts: false } => Right::List,
                RangeContents::Entries { .. } => Right::ListAndRead,
            },
            Data::Scan { .. } | Data::Feed { .. } | Data::Query { .. } => Right::ListAndRead,
            Data::Indexes { request } => match request.command {
                IndexCommand::List => Right::AnyOnBucket,
                IndexCommand::Create(..) | IndexCommand::Drop(_) => Right::Settings,
            },
        }
    }

    fn of_old_data(request: &OldData) -> Right {
        match request {
            OldData::Buckets {} | OldData::Layout {} => Right::Login,
            OldData::Get { .. }
            | OldData::GetLasting { .. }
            | OldData::GetAnnotated { .. }
            | OldData::GetOwn { .. }
            | OldData::GetOwnLasting { .. }
            | OldData::Locate { .. } => Right::Read,
            OldData::PutLasting { request } if request.condition.is_some() => Right::ReadAndWrite,
            OldData::PutIf { .. } => Right::ReadAndWrite,
            OldData::Put { .. } | OldData::PutFor { .. } | OldData::PutForGood { .. } | OldData::PutLasting { .. } => {
                Right::Write
            }
            OldData::Keys { .. } => Right::List,
        }
    }

    fn of_control(request: &ControlRequest) -> Right {
        match request.name().strip_prefix("ControlService.").unwrap() {
            "whoami" | "oidc_login" | "layout" | "settings" | "time" | "former_cluster_ids" | "lacks_majority"
            | "sync_bucket" | "index_definitions" | "bucket_overview" | "last_cut" | "lacks_bucket" => Right::Login,
            "has_mark" | "shows_names" => Right::Login,
            "removed_users" => Right::Admin,
            "current_settings" => Right::Login,
            "has_run_transactions" => Right::List,
            // The reply has the refusals that depend on what changes. `overwriting.rs` tests them.
            "ensure_overwriting" => Right::Login,
            "change_settings" | "open_cut" | "confirm_cut" => Right::Settings,
            "status" | "cluster" | "log" | "plan" | "transition" | "transfers" | "repair_progress"
            | "rebuild_progress" | "tombstones" | "metrics" | "probe_peers" | "peer_health" | "refused_writes"
            | "process_usage" | "displaced_nodes" | "http_address" | "busiest_keys" | "spans" | "problems"
            | "keyrings" | "bucket_refusals" | "closed_partitions" | "regions" | "link_gaps" | "round_trips" => {
                Right::Metrics
            }
            "init"
            | "stage"
            | "unstage"
            | "commit"
            | "change_rules"
            | "prepare_overwriting"
            | "repair"
            | "verify"
            | "verify_indexes"
            | "force_plan"
            | "force"
            | "drain"
            | "inject_faults"
            | "silence_connections"
            | "take_place"
            | "start_as_new_node"
            | "restore_copies"
            | "change_link"
            | "unfinished_transactions"
            | "restore_names"
            | "reopen_partitions" => Right::Operate,
            "accounts" | "export_accounts" | "change_access" | "create_access_key" | "link_region"
            | "unlink_region" | "region_tail" => Right::Admin,
            "mark_copied" | "drain_links" => Right::Write,
            "drain_member" | "sample_sizes" => Right::Node,
            "link_drain" | "link_copied" | "link_upload" | "link_ship_upload" => Right::Replicate,
            "link_inventory" | "link_heartbeat" | "link_ship" | "link_offer" | "link_sums" | "link_survey"
            | "link_audit" | "link_filled" | "link_unreplicated" => Right::Replicate,
            "candidate" | "adopt" | "register" | "register_confirmed" | "collected_since" | "prepare_restored"
            | "exchange_security" => Right::Node,
            other => panic!("add the permission that `{other}` needs"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_method_of_the_data_service_needs_its_right_and_no_other() {
    let examples = [rows(DATA_GOLDEN, "[data: requests]"), rows(DATA_GOLDEN, "[data: options]")].concat();
    check_service::<Data, DataServiceResponse>(Class::Data, 2, &examples, Right::of_data).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_data_method_of_protocol_1_needs_its_right_and_no_other() {
    let examples = examples::<OldData>("[data: requests]");
    check_service::<OldData, OldDataResponse>(Class::Data, 1, &examples, Right::of_old_data).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_method_of_the_control_service_needs_its_right_and_no_other() {
    let examples = Vec::from_iter(rows(CONTROL_GOLDEN, "[requests]").into_iter().map(without_link_address));
    assert_eq!(examples.len(), starling_proto::control::call::NAMES.len());
    check_service::<ControlRequest, ControlResponse>(Class::Control, 2, &examples, Right::of_control).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_call_of_a_link_needs_the_permission_to_replicate() {
    let cluster = Cluster::start_secure(1).await;
    cluster.add_user("no-replicate", &["read", "write", "list", "settings", "operate"], None).await;
    add_link_user(&cluster, REGION, "*").await;
    let hello = Hello::of_client(Class::Control, None);
    let mut requests =
        Vec::from_iter(rows(CONTROL_GOLDEN, "[requests]").iter().map(|row| decode::<ControlRequest>(row)));
    requests.retain(|request| Right::of_control(request) == Right::Replicate);
    assert!(!requests.is_empty());
    for user in ["no-replicate", REGION] {
        let caller = open::<ControlRequest, ControlResponse>(&cluster, &cluster.tls_of(user), &hello).await;
        for request in &requests {
            let ask =
                || async { caller.call(call_within(WITHIN), request.clone()).await.map_err(|error| error.to_string()) };
            // All these calls encode an error in the same way.
            let reply = link_inventory(Patterns::default()).reply(&eventually("the node answers", ask).await);
            let is_denied = matches!(reply, Ok(Err(RegionError::Denied(_))));
            assert_eq!(is_denied, user != REGION, "{} by {user}: {reply:?}", request.name());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_control_method_of_protocol_1_needs_its_right_and_no_other() {
    let examples = examples::<ControlServiceRequest>("[control: requests]");
    let right_of = |request: &ControlServiceRequest| Right::of_control(&request.into());
    check_service::<_, ControlServiceResponse>(Class::Control, 1, &examples, right_of).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_peer_service_answers_a_member_and_not_even_root() {
    let cluster = Cluster::start_secure(2).await;
    let n2 = cluster.status(2).await.unwrap();
    let identity = NodeIdentity { node: n2.node, name: n2.name, run: n2.run };
    for class in [Class::Peer, Class::Bulk] {
        let as_client = Hello::of_client(class, n2.cluster);
        let as_member = Hello { from: Some(identity.clone()), ..as_client.clone() };
        // The node refuses the hellos of root, so root cannot call any method.
        for hello in [&as_client, &as_member] {
            let refused = dial(&cluster.tls_of("root"), cluster.address(1), hello, WITHIN).await.err();
            assert!(matches!(refused, Some(HelloError::NotWelcome(HelloRefused::NotAMember))), "{refused:?}");
        }
        let member = open::<Peer, PeerServiceResponse>(&cluster, &*network_of_node(&cluster, 2), &as_member).await;
        for example in rows(PEER_GOLDEN, "[peer: requests]") {
            assert_eq!(call(&member, &example).await, Ok(()), "{}", decode::<Peer>(&example).name());
        }
    }
}

async fn check_service<Req, Resp>(class: Class, protocol: u16, examples: &[Vec<u8>], right_of: fn(&Req) -> Right)
where
    Req: Serialize + DeserializeOwned + RequestName + 'static,
    Resp: DeserializeOwned + Send + 'static,
{
    let cluster = Cluster::start_secure(1).await;
    let protocols = ProtocolRange { oldest: protocol, newest: protocol };
    let hello = Hello { protocols, ..Hello::of_client(class, None) };
    let callers = connect_all::<Req, Resp>(&cluster, &hello).await;
    // Test all refusals first, because an admitted call may drain the node, or change its ring.
    for example in examples {
        let request = decode::<Req>(example);
        let refused = call(&callers[REMOVED], example).await;
        assert!(refused.is_err(), "{} is answered for a removed user", request.name());
        let right = right_of(&request);
        let region = (!matches!(right, Right::Login | Right::Replicate)).then_some(REGION);
        for user in right.callers().1.iter().copied().chain(region) {
            let denied = call(&callers[user], example).await.expect_err(request.name());
            assert_eq!(denied.kind, DeniedKind::Forbidden, "{}: {denied}", request.name());
            assert!(denied.message.starts_with(&format!("permission denied: {user} may not ")), "{denied}");
        }
    }
    for example in examples {
        let request = decode::<Req>(example);
        let user = right_of(&request).callers().0;
        assert_eq!(call(&callers[user], example).await, Ok(()), "{}", request.name());
    }
}

async fn connect_all<Req: 'static, Resp>(cluster: &Cluster, hello: &Hello) -> BTreeMap<&'static str, Caller<Req, Resp>>
where
    Resp: DeserializeOwned + Send + 'static,
{
    let mut callers = BTreeMap::new();
    for (user, grants) in USERS.into_iter().chain([(REMOVED, &["admin"][..])]) {
        cluster.add_user(user, grants, None).await;
        callers.insert(user, open(cluster, &cluster.tls_of(user), hello).await);
    }
    cluster.change_access(AccessRequest::RemoveUser(REMOVED.parse().unwrap())).await;
    add_link_user(cluster, REGION, "*").await;
    callers.insert(REGION, open(cluster, &cluster.tls_of(REGION), hello).await);
    callers.insert("root", open(cluster, &cluster.tls_of("root"), hello).await);
    callers.insert(NODE, open(cluster, &*network_of_node(cluster, 1), hello).await);
    callers
}

fn network_of_node(cluster: &Cluster, index: usize) -> Arc<dyn Network> {
    let name = Cluster::name(index);
    NodeTls::load(cluster.certs().node_files(&name), &name).unwrap().network(Arc::new(Tcp), PlainText::Refused)
}

/// Connects to n1.
async fn open<Req: 'static, Resp>(cluster: &Cluster, network: &dyn Network, hello: &Hello) -> Caller<Req, Resp>
where
    Resp: DeserializeOwned + Send + 'static,
{
    let dial = || async { dial(network, cluster.address(1), hello, WITHIN).await.map_err(|error| error.to_string()) };
    let (caller, calls) = client::open(eventually("the node takes the connection", dial).await.0, hello.class);
    tokio::spawn(calls);
    caller
}

async fn call<Req, Resp>(caller: &Caller<Req, Resp>, example: &[u8]) -> Result<(), Denied>
where
    Req: Serialize + DeserializeOwned + RequestName,
{
    Admission::settled(|| async { Admission::of_call(&caller.call(call_within(WITHIN), decode(example)).await) }).await
}

/// The encoded requests under a heading of `wire.golden`. The first byte of each is the number of its method.
fn examples<Req: DeserializeOwned>(heading: &str) -> Vec<Vec<u8>> {
    let examples = rows(GOLDEN, heading);
    let methods = u8::try_from(examples.len()).unwrap();
    assert!(examples.iter().map(|example| example[0]).eq(0..methods), "{heading} has one row for each method");
    let beyond = codec::decode::<Req>(&[methods], 1, "a request").err().map(|error| format!("{error:?}"));
    assert!(
        beyond.as_ref().is_some_and(|error| error.contains("variant index")),
        "{heading} lacks a method: {beyond:?}"
    );
    examples
}

/// The node would dial the address in the example of `link_region`, which is not a node of this test.
fn without_link_address(example: Vec<u8>) -> Vec<u8> {
    let name = "us".parse().unwrap();
    let request = LinkRequest { name, addresses: Vec::new(), buckets: Patterns::default(), rate: None };
    let link = link_region(request, LinkOptions::default());
    if decode::<ControlRequest>(&example).name() == link.request().name() {
        codec::encode(link.request())
    } else {
        example
    }
}

fn rows(golden: &str, heading: &str) -> Vec<Vec<u8>> {
    let rows = golden.lines().skip_while(|line| *line != heading).skip(1).take_while(|line| !line.is_empty());
    rows.map(|row| bytes_of(row.rsplit(' ').next().unwrap())).collect()
}

fn decode<Req: DeserializeOwned>(example: &[u8]) -> Req {
    codec::decode(example, example.len(), "a request").unwrap()
}

fn bytes_of(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}
