//! Decides which requests must succeed.
//!
//! Without faults, every request must succeed. While a single node is faulty, a request must succeed if the other nodes
//! can answer it: the client may use any node, has enough time, and asks for a quorum that is possible without the
//! faulty node. While several nodes are faulty, any request may fail.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use starling_checker::StrictOperation;
use starling_core::quorum::Level;

use crate::kernel::network::{HostId, Link};
use crate::kernel::time::SimTime;
use crate::names;
use crate::scenario::{InjectedFault, Scenario, ScheduledFault};
use crate::workload::{ClientOperation, OperationKind, RequestMode, WriteResult};

/// The time after the end of a fault by which all nodes must have started, found each other and reconnected.
const RECOVERY: Duration = Duration::from_secs(12);

/// Requests need this long to notice that a node is silent and to use another one.
const FAILOVER: Duration = Duration::from_secs(2);

/// The time within which nodes replace connections that were reset or fell silent.
const RECONNECT: Duration = Duration::from_secs(3);

/// How long a silenced client connection can go unnoticed. The client notices at its next request. Without a request,
/// TCP closes the connection after this time.
const SILENT_FOR: Duration = Duration::from_secs(20);

/// The required result of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Expectation {
    /// The request must succeed, because there is no fault.
    Success,
    /// The request must succeed although this host is faulty. The host is either a node that the request does not need,
    /// or the client itself, whose connections fell silent but which has time to reconnect.
    SuccessWithout(HostId),
    /// The request is invalid, and must be rejected.
    Rejection,
}

impl Expectation {
    pub const NAMES: [&'static str; 3] = [
        "request that must succeed, without any fault",
        "request that must succeed, with one faulty node",
        "request that must be rejected",
    ];

    /// `None` if the operation may fail.
    pub fn of(scenario: &Scenario, operation: &ClientOperation) -> Option<Expectation> {
        if operation.mode == RequestMode::ForeignContext {
            return Some(Expectation::Rejection);
        }
        let may_exceed_siblings = scenario.max_siblings < 100 && matches!(operation.kind, OperationKind::Write { .. });
        if may_exceed_siblings || operation.mode == RequestMode::AcrossRegions || scenario.link_quality.loss > 0.0 {
            return None;
        }
        let mut faulty = faulty_nodes(scenario, operation.session, operation.invoked..=operation.ended)?.into_iter();
        match (faulty.next(), faulty.next()) {
            (None, _) => Some(Expectation::Success),
            (Some(node), None) => {
                let replicas = *scenario.replica_counts(&operation.key).start();
                let has_time = operation.timeout >= FAILOVER;
                (has_time && is_possible_without(node, replicas, operation) && !may_be_silenced(scenario, operation))
                    .then_some(Expectation::SuccessWithout(node))
            }
            (Some(_), Some(_)) => None,
        }
    }

    /// Like [`Expectation::of`], for a strict key. `failover` is the time that the request had for trying other nodes.
    pub fn of_strict(
        scenario: &Scenario,
        session: usize,
        operation: &StrictOperation,
        failover: Duration,
    ) -> Option<Expectation> {
        let faulty = Vec::from_iter(faulty_nodes(scenario, session, operation.invoked..=operation.ended)?);
        let has_majority = *scenario.replica_counts(&operation.key).start() == 3;
        match faulty[..] {
            _ if scenario.link_quality.loss > 0.0 => None,
            [] => Some(Expectation::Success),
            [node] if has_majority && failover >= FAILOVER => Some(Expectation::SuccessWithout(node)),
            _ => None,
        }
    }

    /// One of [`Expectation::NAMES`].
    pub fn name(self) -> &'static str {
        let [without_fault, one_faulty_node, rejected] = Expectation::NAMES;
        match self {
            Expectation::Success => without_fault,
            Expectation::SuccessWithout(_) => one_faulty_node,
            Expectation::Rejection => rejected,
        }
    }

    /// Describes how the operation violates the expectation. `None` if it does not.
    pub fn violation(self, scenario: &Scenario, operation: &ClientOperation) -> Option<String> {
        let kind = match operation.kind {
            OperationKind::Read { .. } if operation.mode == RequestMode::Scan => "a scan",
            OperationKind::Read { .. } => "a read",
            OperationKind::Write { .. } => "a write",
        };
        let (client, key) = (operation.session + 1, names::key(&operation.key));
        let request = format!("{kind} of {key} by c{client}, sent at {} s,", SimTime(operation.invoked));
        match (self, has_succeeded(operation)) {
            (Expectation::Success | Expectation::SuccessWithout(_), true) | (Expectation::Rejection, false) => None,
            (Expectation::Success, false) => Some(format!("{request} failed, although there was no fault")),
            (Expectation::SuccessWithout(host), false) => {
                let faulty = names::host(host, scenario.nodes, scenario.clients);
                Some(format!("{request} failed, although only {faulty} was faulty"))
            }
            (Expectation::Rejection, true) => Some(format!("{request} succeeded with the context of another key")),
        }
    }
}

/// Whether no fault can have affected a client during these nanoseconds of the run.
pub fn is_without_faults(scenario: &Scenario, session: usize, during: RangeInclusive<u64>) -> bool {
    scenario.link_quality.loss == 0.0 && faulty_nodes(scenario, session, during).is_some_and(|nodes| nodes.is_empty())
}

/// Whether an operation may fail despite its [`Expectation`]. A conditional write may fail while its first primary is
/// stalled. If another node coordinated the write, two conflicting conditional writes could both succeed.
pub fn may_fail_in_stall(scenario: &Scenario, operation: &ClientOperation, first_primaries: &[usize]) -> bool {
    let stalls_first = |fault: &InjectedFault| {
        let InjectedFault::WriteStall { nodes } = fault else { return false };
        nodes.iter().any(|node| first_primaries.contains(&node.0))
    };
    matches!(operation.kind, OperationKind::Write { condition: Some(_), .. })
        && faults_during(scenario, operation).any(stalls_first)
}

/// All nodes that may have been faulty during an operation, plus its client if the client's connections were silenced.
/// `None` if the affected nodes are unknown.
fn faulty_nodes(scenario: &Scenario, session: usize, during: RangeInclusive<u64>) -> Option<BTreeSet<HostId>> {
    let mut faulty = BTreeSet::new();
    for ScheduledFault { start, duration, fault, .. } in &scenario.faults {
        let recovered = match fault {
            InjectedFault::ConnectionResets { .. } => *start + RECONNECT,
            InjectedFault::SilentConnections { links, .. } => match client_of(scenario, links) {
                Some(client) if client != scenario.client_host(session) => continue,
                Some(_) => *start + SILENT_FOR,
                None => *start + RECONNECT,
            },
            _ => *start + *duration + RECOVERY,
        };
        // A fault that loses data never counts as over, because the node may stay out of service.
        let is_over = recovered.0 < *during.start() && !fault.loses_data();
        if !is_over && *during.end() >= start.0 {
            faulty.extend(affected_nodes(scenario, fault)?);
        }
    }
    Some(faulty)
}

/// The nodes that a fault affects. `None` if they are unknown, or if the fault also affects healthy nodes.
fn affected_nodes(scenario: &Scenario, fault: &InjectedFault) -> Option<BTreeSet<HostId>> {
    match fault {
        InjectedFault::Kill { node }
        | InjectedFault::Pause { node }
        | InjectedFault::Restart { node }
        | InjectedFault::SlowDisk { node, .. }
        | InjectedFault::FailingSync { node, .. }
        | InjectedFault::FullDisk { node }
        | InjectedFault::ClockJump { node, .. }
        | InjectedFault::ClockDrift { node, .. }
        | InjectedFault::DiskWipe { node }
        | InjectedFault::DamagedRecord { node, .. }
        | InjectedFault::DiskRollback { node, .. } => Some(BTreeSet::from([*node])),
        InjectedFault::PowerLoss { nodes, .. } | InjectedFault::WriteStall { nodes } => Some(nodes.clone()),
        InjectedFault::Partition { cuts: links, .. } | InjectedFault::DegradedLinks { links, .. } => {
            common_node(scenario, links).map(|node| BTreeSet::from([node]))
        }
        InjectedFault::SilentConnections { links, .. } => {
            client_of(scenario, links).map(|client| BTreeSet::from([client]))
        }
        // A DNS outage affects no node, because nodes fall back to their peers' last known addresses.
        InjectedFault::NameOutage { .. } | InjectedFault::SettingChange { .. } => Some(BTreeSet::new()),
        // A region serves without the other regions.
        InjectedFault::WanCut { .. } | InjectedFault::LateShipments { .. } => Some(BTreeSet::new()),
        // During a change of the ring, clients may ask nodes that are not members.
        InjectedFault::ConnectionResets { .. }
        | InjectedFault::MembershipChange { .. }
        | InjectedFault::DeadMember { .. }
        | InjectedFault::ExpelledMember { .. }
        | InjectedFault::ReplicaCountChange { .. }
        | InjectedFault::WeightChange { .. } => None,
    }
}

/// The client at one end of the links, or `None` if all links are between nodes.
fn client_of(scenario: &Scenario, links: &BTreeSet<Link>) -> Option<HostId> {
    links.iter().flat_map(|(from, to)| [*from, *to]).find(|host| host.0 >= scenario.nodes)
}

/// The only node that is an end of every link.
fn common_node(scenario: &Scenario, links: &BTreeSet<Link>) -> Option<HostId> {
    let is_on_all = |node: &HostId| links.iter().all(|(from, to)| from == node || to == node);
    let mut nodes = (0..scenario.nodes).map(HostId).filter(is_on_all);
    match (nodes.next(), nodes.next()) {
        (Some(node), None) => Some(node),
        _ => None,
    }
}

/// Whether the other nodes can answer the request, for a key with this number of replicas.
fn is_possible_without(node: HostId, replicas: usize, operation: &ClientOperation) -> bool {
    // A scan also needs the nodes that may hold hints for the other primaries, and the faulty node may be one of them.
    if operation.mode == RequestMode::Direct(node) || operation.mode == RequestMode::Scan {
        return false;
    }
    let levels = operation.levels;
    let has_three_replicas = replicas == 3;
    // One replica is missing: two of three are left, or one of two.
    let is_possible = |level: Level| match level {
        Level::Default | Level::One => true,
        Level::Quorum => has_three_replicas,
        Level::All | Level::Count(_) => false,
    };
    if !is_possible(levels.primaries) {
        return false;
    }
    match &operation.kind {
        OperationKind::Read { .. } => {
            levels.replicas == Level::One || is_possible(levels.replicas) && has_three_replicas
        }
        // The faulty node may have applied an earlier attempt. A retry that finds the condition unmet then proves
        // nothing, so an unknown result is allowed.
        OperationKind::Write { condition: Some(_), result: WriteResult::Unknown, .. } => false,
        // A fallback can replace the faulty node, unless the write starts with a read.
        OperationKind::Write { value, context, condition, .. } => {
            let reads_first = value.is_none() && context.is_none() || condition.is_some();
            levels.replicas != Level::All && (has_three_replicas || !reads_first)
        }
    }
}

/// A direct request has one connection. If that connection falls silent, only a repetition can succeed.
fn may_be_silenced(scenario: &Scenario, operation: &ClientOperation) -> bool {
    let RequestMode::Direct(node) = operation.mode else { return false };
    let client = scenario.client_host(operation.session);
    let is_silenced = faults_during(scenario, operation).any(|fault| {
        let InjectedFault::SilentConnections { links, .. } = fault else { return false };
        links.contains(&(client, node)) || links.contains(&(node, client))
    });
    is_silenced && !operation.is_repeated()
}

fn faults_during<'a>(scenario: &'a Scenario, operation: &ClientOperation) -> impl Iterator<Item = &'a InjectedFault> {
    let overlaps =
        |it: &&ScheduledFault| it.start.0 <= operation.ended && operation.invoked <= (it.start + it.duration).0;
    scenario.faults.iter().filter(overlaps).map(|it| &it.fault)
}

/// Whether the operation succeeded. "Condition not met" counts as success.
fn has_succeeded(operation: &ClientOperation) -> bool {
    match &operation.kind {
        OperationKind::Read { found, .. } => found.is_some(),
        OperationKind::Write { result, .. } => match result {
            WriteResult::Acknowledged { .. } | WriteResult::ConditionNotMet => true,
            WriteResult::Unknown | WriteResult::NotApplied => false,
        },
    }
}

#[cfg(test)]
mod tests {
    use starling_core::condition::Condition;
    use starling_core::ids::RequestId;
    use starling_core::name::ObjectKey;

    use super::*;
    use crate::kernel::network::LinkQuality;
    use crate::scenario::PartitionShape;
    use crate::workload::{self, Levels};

    const SECOND: u64 = 1_000_000_000;

    /// A scenario with these faults, each given with its start and end in seconds.
    fn scenario(faults: impl IntoIterator<Item = (u64, u64, InjectedFault)>) -> Scenario {
        let schedule = |(number, (start, end, fault)): (usize, (u64, u64, InjectedFault))| ScheduledFault {
            number,
            start: SimTime(start * SECOND),
            duration: Duration::from_secs(end - start),
            fault,
        };
        Scenario {
            seed: 1,
            nodes: 5,
            members: 5,
            clients: 2,
            operations: 10,
            active_clients: 2,
            active_operations: 10,
            keys: Vec::new(),
            strict: None,
            region: None,
            max_siblings: 100,
            expiring_puts: 0.2,
            has_names: false,
            link_quality: LinkQuality::HEALTHY,
            setup: Duration::from_secs(4),
            load: Duration::from_secs(60),
            faults: faults.into_iter().enumerate().map(schedule).collect(),
        }
    }

    fn node(number: usize) -> HostId {
        HostId(number - 1)
    }

    fn pause(start: u64, end: u64, number: usize) -> (u64, u64, InjectedFault) {
        (start, end, InjectedFault::Pause { node: node(number) })
    }

    fn key(bucket: &str) -> ObjectKey {
        ObjectKey::new(bucket.parse().expect("a valid name"), "key").expect("a valid key")
    }

    /// A strict read that fails after a second.
    fn read(start: u64) -> ClientOperation {
        let (invoked, ended) = (start * SECOND, (start + 1) * SECOND);
        ClientOperation {
            session: 0,
            key: key(workload::CARTS),
            invoked,
            ended,
            deadline: ended,
            timeout: FAILOVER,
            levels: Levels { replicas: Level::Quorum, primaries: Level::Quorum },
            mode: RequestMode::Routed,
            ttl: None,
            kind: OperationKind::Read { waits_for_repair: false, found: None },
        }
    }

    fn write(start: u64) -> ClientOperation {
        let (request, value, result) = (RequestId(1), Some("v".into()), WriteResult::Unknown);
        let kind = OperationKind::Write { request, value, context: None, condition: None, result };
        ClientOperation { kind, ..read(start) }
    }

    #[test]
    fn without_faults_every_request_must_succeed() {
        let scenario = scenario([pause(10, 12, 1), pause(10, 12, 2)]);
        assert_eq!(Expectation::of(&scenario, &read(5)), Some(Expectation::Success));
        assert_eq!(Expectation::of(&scenario, &read(11)), None);
        assert_eq!(Expectation::of(&scenario, &read(23)), None, "the nodes still recover");
        assert_eq!(Expectation::of(&scenario, &read(25)), Some(Expectation::Success));
        let lossy = Scenario { link_quality: LinkQuality { loss: 0.02, ..LinkQuality::HEALTHY }, ..scenario };
        assert_eq!(Expectation::of(&lossy, &read(5)), None);
    }

    #[test]
    fn with_one_faulty_node_the_others_must_answer() {
        let faults = || [pause(10, 12, 3), (11, 20, InjectedFault::SlowDisk { node: node(3), factor: 100 })];
        let one = scenario(faults());
        let expected = Some(Expectation::SuccessWithout(node(3)));
        assert_eq!(Expectation::of(&one, &read(11)), expected);
        assert_eq!(Expectation::of(&one, &write(11)), expected);
        let short = ClientOperation { timeout: Duration::from_secs(1), ..read(11) };
        assert_eq!(Expectation::of(&one, &short), None, "there is no time to ask another node");
        let two = scenario(faults().into_iter().chain([pause(15, 16, 4)]));
        assert_eq!(Expectation::of(&two, &read(15)), None);
        assert_eq!(Expectation::of(&two, &read(11)), expected);
    }

    #[test]
    fn only_a_conditional_write_may_be_refused_while_its_first_primary_stalls() {
        let stalled = scenario([(10, 15, InjectedFault::WriteStall { nodes: [node(3)].into() })]);
        let may_fail = |start, condition, first_primary| {
            let (request, value, result) = (RequestId(1), Some("v".into()), WriteResult::NotApplied);
            let kind = OperationKind::Write { request, value, context: None, condition, result };
            may_fail_in_stall(&stalled, &ClientOperation { kind, ..read(start) }, &[node(first_primary).0])
        };
        let absent = Some(Condition::Absent);
        assert!(may_fail(11, absent, 3));
        assert!(!may_fail(11, None, 3) && !may_fail(16, absent, 3) && !may_fail(11, absent, 2));
    }

    #[test]
    fn a_node_that_lost_its_disk_stays_faulty() {
        let wiped = scenario([(10, 11, InjectedFault::DiskWipe { node: node(2) }), pause(40, 41, 3)]);
        assert_eq!(Expectation::of(&wiped, &read(35)), Some(Expectation::SuccessWithout(node(2))));
        assert_eq!(Expectation::of(&wiped, &read(40)), None);
    }

    #[test]
    fn a_request_that_needs_the_faulty_node_may_fail() {
        let scenario = scenario([pause(10, 12, 3)]);
        let must_succeed = |operation: ClientOperation| Expectation::of(&scenario, &operation).is_some();
        let all = Levels { replicas: Level::All, primaries: Level::Default };
        assert!(!must_succeed(ClientOperation { levels: all, ..read(11) }));
        assert!(!must_succeed(ClientOperation { levels: all, ..write(11) }));
        let pair = key(workload::PAIRS);
        let sloppy = Levels { replicas: Level::Quorum, primaries: Level::Default };
        assert!(!must_succeed(ClientOperation { key: pair.clone(), ..read(11) }), "one of two replicas is left");
        assert!(!must_succeed(ClientOperation { key: pair.clone(), ..write(11) }), "both primaries are required");
        assert!(must_succeed(ClientOperation { key: pair, levels: sloppy, ..write(11) }), "a fallback is enough");
        assert!(!must_succeed(ClientOperation { mode: RequestMode::Direct(node(3)), ..write(11) }));
        assert!(must_succeed(ClientOperation { mode: RequestMode::Direct(node(1)), ..write(11) }));
    }

    #[test]
    fn the_node_that_all_cut_links_share_is_faulty() {
        let cut = |pairs: &[(usize, usize)]| {
            let cuts = pairs.iter().map(|(from, to)| (node(*from), node(*to))).collect();
            let shape = PartitionShape::OneNode;
            scenario([(10, 12, InjectedFault::Partition { shape, cuts, period: None })])
        };
        let expectation = |scenario: Scenario| Expectation::of(&scenario, &read(11));
        assert_eq!(expectation(cut(&[(1, 2), (2, 1), (3, 2)])), Some(Expectation::SuccessWithout(node(2))));
        assert_eq!(expectation(cut(&[(1, 2), (3, 4)])), None);
        assert_eq!(expectation(cut(&[(1, 2), (2, 1)])), None, "it can be either node");
    }

    #[test]
    fn silent_connections_concern_their_client_or_last_until_nodes_have_new_ones() {
        let silent = |one: HostId, other: HostId| {
            let fault = InjectedFault::SilentConnections { links: [(one, other), (other, one)].into(), only: None };
            scenario([(10, 10, fault)])
        };
        let between_nodes = silent(node(1), node(2));
        assert_eq!(Expectation::of(&between_nodes, &read(11)), None);
        assert_eq!(Expectation::of(&between_nodes, &read(14)), Some(Expectation::Success));
        let client = between_nodes.client_host(0);
        let of_client = silent(client, node(2));
        assert_eq!(Expectation::of(&of_client, &read(14)), Some(Expectation::SuccessWithout(client)));
        let of_other_client = ClientOperation { session: 1, ..read(14) };
        assert_eq!(Expectation::of(&of_client, &of_other_client), Some(Expectation::Success));
    }

    #[test]
    fn a_direct_request_may_fail_only_if_its_own_connection_falls_silent() {
        let links = [(node(2), scenario([]).client_host(0))].into();
        let silenced = scenario([(10, 10, InjectedFault::SilentConnections { links, only: None })]);
        let must_succeed =
            |start, mode| Expectation::of(&silenced, &ClientOperation { mode, ..write(start) }).is_some();
        assert!(!must_succeed(10, RequestMode::Direct(node(2))));
        assert!(must_succeed(11, RequestMode::Direct(node(2))), "it opens a new connection");
        assert!(must_succeed(10, RequestMode::Direct(node(1))) && must_succeed(10, RequestMode::Routed));
        let repeated = ClientOperation { mode: RequestMode::Direct(node(2)), deadline: 18 * SECOND, ..write(10) };
        assert!(Expectation::of(&silenced, &repeated).is_some());
    }

    #[test]
    fn a_failed_request_violates_only_the_expectation_of_success() {
        let scenario = scenario([]);
        assert!(Expectation::Success.violation(&scenario, &read(5)).is_some());
        assert!(Expectation::Rejection.violation(&scenario, &read(5)).is_none());
    }

    #[test]
    fn a_foreign_context_must_be_rejected_despite_faults() {
        let foreign = ClientOperation { mode: RequestMode::ForeignContext, ..write(5) };
        let scenario = scenario([pause(4, 6, 1), pause(4, 6, 2)]);
        assert_eq!(Expectation::of(&scenario, &foreign), Some(Expectation::Rejection));
    }
}
