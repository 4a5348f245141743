//! The control service of protocol 1, and the types that both protocols share.

use std::time::Duration;

use starling_core::change::Change;
use starling_core::ids::{ClusterId, DirectoryId, NodeId, Run};
use starling_core::layout::{LayoutChecksum, LayoutVersion};
use starling_core::name::ObjectKey;
use starling_core::quorum::ReplicaCount;
use starling_core::ring::{Epoch, Phase, Ring};
use starling_core::settings::{Changes, Register, Registers, Settings, Version};
use starling_core::token::{Partition, PartitionCount};
use starling_core::tombstone_gc::Stage;
use starling_core::transition::WaitReason;
use starling_core::wall::{ClockSkew, WallTime};
use starling_proto::compat::control::{ControlServiceRequest, ControlServiceResponse};
use starling_proto::control::{
    BusiestKeys, BusyKey, ClusterView, Committed, ControlError, CopyProgress, DrainStatus, Flaw, FlawKind, ForceRemove,
    ForceRemoved, GcBlocker, GcRound, GossipContact, HintBacklog, HintsFor, Init, InjectedFaults, KeyLimit,
    LatencyHistogram, LinkFault, LostTraffic, NodeMetrics, NodeStanding, NodeStatus, PeerHealth, PeerProbe, PeerView,
    Plan, ProcessUsage, RebuildProgress, RecentRequests, RefusedWrites, Registration, RepairProgress, RepairScope,
    RestoreCopies, RestoredCopies, SettingsChange, SilencedConnections, Tombstones, Transfers, Transition,
    UndeliveredHints, Usage, VerifiedPage,
};
use starling_proto::trace::{Span, SpanKind};

use crate::access;
use crate::examples::{bucket, key, layout, member, rules, text};
use crate::table::{Table, every};

pub fn add_rows(table: &mut Table) {
    table.heading("control: requests");
    every!(table, ControlServiceRequest {
        Status => ControlServiceRequest::Status {},
        Cluster => ControlServiceRequest::Cluster {},
        Init => ControlServiceRequest::Init { request: init() },
        Candidate => ControlServiceRequest::Candidate { cluster: ClusterId(9) },
        Adopt => ControlServiceRequest::Adopt { layout: layout() },
        Layout => ControlServiceRequest::Layout {},
        Log => ControlServiceRequest::Log { after: Epoch(1) },
        Stage => ControlServiceRequest::Stage { changes: vec![change()] },
        Unstage => ControlServiceRequest::Unstage {},
        Plan => ControlServiceRequest::Plan {},
        Commit => ControlServiceRequest::Commit { plan: LayoutChecksum(0x0102_0304_0506_0708) },
        Transition => ControlServiceRequest::Transition {},
        Transfers => ControlServiceRequest::Transfers {},
        Repair => ControlServiceRequest::Repair { scope: RepairScope { bucket: None, partition: Some(Partition(300)) } },
        Repairing => ControlServiceRequest::Repairing { number: 7 },
        Verify => ControlServiceRequest::Verify { from: Partition(300) },
        Register => ControlServiceRequest::Register { request: registration() },
        Filling => ControlServiceRequest::Filling {},
        Tombstones => ControlServiceRequest::Tombstones {},
        Settings => ControlServiceRequest::Settings {},
        Set => ControlServiceRequest::Set { request: SettingsChange { bucket: bucket(), changes: changes() } },
        ForcePlan => ControlServiceRequest::ForcePlan { dead: ["n4".parse().unwrap()].into() },
        Force => ControlServiceRequest::Force { request: ForceRemove { dead: ["n4".parse().unwrap()].into(), cluster: ClusterId(9) } },
        Drain => ControlServiceRequest::Drain { wanted: true },
        Vitals => ControlServiceRequest::Vitals {},
        Reach => ControlServiceRequest::Reach {},
        Trouble => ControlServiceRequest::Trouble { troubles: Some(faults()) },
        TakePlace => ControlServiceRequest::TakePlace {},
        RegisterConfirmed => ControlServiceRequest::RegisterConfirmed { request: registration() },
        ReapedSince => ControlServiceRequest::ReapedSince { epoch: Epoch(3) },
        RestoreCopies => ControlServiceRequest::RestoreCopies {
            request: RestoreCopies { cluster: ClusterId(9), without: ["n4".parse().unwrap()].into() },
        },
        PrepareRestored => ControlServiceRequest::PrepareRestored { log: vec![Ring::first_entry(layout()).view().unwrap()] },
        Silence => ControlServiceRequest::Silence { connections: silenced() },
        PeerHealth => ControlServiceRequest::PeerHealth {},
        RefusedWrites => ControlServiceRequest::RefusedWrites {},
        ProcessUsage => ControlServiceRequest::ProcessUsage {},
        DisplacedNodes => ControlServiceRequest::DisplacedNodes {},
        HttpAddress => ControlServiceRequest::HttpAddress {},
        BusiestKeys => ControlServiceRequest::BusiestKeys {},
        Spans => ControlServiceRequest::Spans { trace: 7 },
        Whoami => ControlServiceRequest::Whoami {},
        Accounts => ControlServiceRequest::Accounts {},
        ChangeAccess => ControlServiceRequest::ChangeAccess { request: access::request() },
        Keyrings => ControlServiceRequest::Keyrings {},
        ExchangeSecurity => ControlServiceRequest::ExchangeSecurity { offer: access::offer(None) },
    });
    table.heading("control: responses");
    every!(table, ControlServiceResponse {
        Status => ControlServiceResponse::Status(status()),
        Cluster => ControlServiceResponse::Cluster(cluster()),
        Init => ControlServiceResponse::Init(Ok(layout())),
        Candidate => ControlServiceResponse::Candidate(Ok(member())),
        Adopt => ControlServiceResponse::Adopt(Ok(LayoutChecksum(0x0102_0304_0506_0708))),
        Layout => ControlServiceResponse::Layout(None),
        Log => ControlServiceResponse::Log(Ok(vec![Ring::first_entry(layout()).view().unwrap()])),
        Stage => ControlServiceResponse::Stage(Ok(plan())),
        Unstage => ControlServiceResponse::Unstage(Ok(vec![change()])),
        Plan => ControlServiceResponse::Plan(Ok(Some(plan()))),
        Commit => ControlServiceResponse::Commit(Ok(Committed::Chosen(LayoutVersion(2)))),
        Transition => ControlServiceResponse::Transition(Ok(transition())),
        Transfers => ControlServiceResponse::Transfers(transfers()),
        Repair => ControlServiceResponse::Repair(Ok(7)),
        Repairing => ControlServiceResponse::Repairing(Some(RepairProgress {
            compared: 1,
            all: 2,
            differences: 3,
            failed: [(NodeId(4), text())].into(),
            is_over: true,
        })),
        Verify => ControlServiceResponse::Verify(Ok(VerifiedPage {
            next: Some(Partition(300)),
            partitions: 1,
            records: 2,
            bytes: 3,
            flaws: vec![
                flaw(Some(key()), FlawKind::Unreadable(text())),
                flaw(None, FlawKind::WrongLeaf),
                flaw(None, FlawKind::LeafWithoutRecord),
                flaw(None, FlawKind::WrongSum),
                flaw(None, FlawKind::Misplaced),
            ],
        })),
        Register => ControlServiceResponse::Register(Ok(NodeId(4))),
        Filling => ControlServiceResponse::Filling(RebuildProgress {
            partitions: 1,
            left: [(NodeId(4), 2)].into(),
            stalled: [(NodeId(4), text())].into(),
        }),
        Tombstones => ControlServiceResponse::Tombstones(Ok(Tombstones {
            pending: 5,
            more: true,
            due: 4,
            oldest: Some(Duration::from_secs(3)),
            held_up: Some(GcBlocker::Leavers(vec!["n4".parse().unwrap()])),
            rounds: vec![GcRound {
                partition: Partition(300),
                number: 2,
                stage: Stage::Marking,
                keys: 1,
                since: Duration::from_secs(1),
                waits_for: [(NodeId(4), Some(text()))].into(),
            }],
            reaped: 6,
        })),
        Settings => ControlServiceResponse::Settings(Settings::from_parts([(bucket(), registers())])),
        Set => ControlServiceResponse::Set(Ok(registers())),
        ForcePlan => ControlServiceResponse::ForcePlan(Ok(plan())),
        Force => ControlServiceResponse::Force(Ok(ForceRemoved { version: LayoutVersion(2), cluster: ClusterId(9) })),
        Drain => ControlServiceResponse::Drain(DrainStatus {
            drained: true,
            under_way: 3,
            hints: vec![UndeliveredHints { target: NodeId(4), count: 5, alive: false }],
        }),
        Vitals => ControlServiceResponse::Vitals(metrics()),
        Reach => ControlServiceResponse::Reach(vec![
            PeerProbe { node: NodeId(4), address: text(), outcome: Ok(Duration::from_millis(2)) },
            PeerProbe { node: NodeId(5), address: text(), outcome: Err(text()) },
        ]),
        Trouble => ControlServiceResponse::Trouble(Ok(faults())),
        TakePlace => ControlServiceResponse::TakePlace(Ok(DirectoryId(2))),
        RegisterConfirmed => ControlServiceResponse::RegisterConfirmed(Ok(NodeId(4))),
        ReapedSince => ControlServiceResponse::ReapedSince(Ok([Partition(300)].into())),
        RestoreCopies => ControlServiceResponse::RestoreCopies(Ok(RestoredCopies {
            cluster: ClusterId(9),
            members: vec!["n1".parse().unwrap()],
        })),
        PrepareRestored => ControlServiceResponse::PrepareRestored(Ok(())),
        Silence => ControlServiceResponse::Silence(Ok(())),
        PeerHealth => ControlServiceResponse::PeerHealth([(NodeId(4), PeerHealth {
            gossip: GossipContact::NeverSeen,
            requests: RecentRequests { sent: 118, answered: 12 },
        })].into()),
        RefusedWrites => ControlServiceResponse::RefusedWrites(vec![RefusedWrites {
            key: key(),
            limit: KeyLimit::Siblings,
            count: 22,
            first: Duration::from_secs(60),
            latest: Duration::from_secs(3),
        }]),
        ProcessUsage => ControlServiceResponse::ProcessUsage(ProcessUsage {
            user_cpu: Duration::new(5, 6),
            system_cpu: Duration::from_secs(2),
            voluntary_switches: 7,
            involuntary_switches: 8,
            resident_bytes: Some(1000),
        }),
        DisplacedNodes => ControlServiceResponse::DisplacedNodes(Vec::new()),
        HttpAddress => ControlServiceResponse::HttpAddress(Some(([127, 0, 0, 1], 7480).into())),
        BusiestKeys => ControlServiceResponse::BusiestKeys(BusiestKeys {
            window: Duration::from_secs(9),
            keys: vec![BusyKey { key: key(), reads: 3, writes: 4 }],
        }),
        Spans => ControlServiceResponse::Spans([SpanKind::Server, SpanKind::Client, SpanKind::Internal].map(span).into()),
        Whoami => ControlServiceResponse::Whoami(access::whoami()),
        Accounts => ControlServiceResponse::Accounts(Ok(access::state().access.accounts().view())),
        ChangeAccess => ControlServiceResponse::ChangeAccess(Ok(access::reply())),
        Keyrings => ControlServiceResponse::Keyrings(Ok(access::summaries())),
        ExchangeSecurity => ControlServiceResponse::ExchangeSecurity(Ok(access::offer(Some(access::state())))),
    });
    table.heading("KeyLimit");
    every!(table, KeyLimit { Siblings => KeyLimit::Siblings, Bytes => KeyLimit::Bytes });
    table.heading("GossipContact");
    every!(table, GossipContact {
        Alive => GossipContact::Alive,
        NeverSeen => GossipContact::NeverSeen,
        Lost => GossipContact::Lost,
    });
    table.heading("LostTraffic");
    every!(table, LostTraffic { All => LostTraffic::All, Answers => LostTraffic::Answers });
    table.heading("HeldUp");
    every!(table, GcBlocker {
        RingChanges => GcBlocker::RingChanges,
        Leavers => GcBlocker::Leavers(vec!["n4".parse().unwrap()]),
        Filling => GcBlocker::Filling(3),
        Clock => GcBlocker::Clock,
    });
    table.heading("Stage");
    every!(table, Stage {
        Asking => Stage::Asking,
        Marking => Stage::Marking,
        Ending => Stage::Ending,
        Over => Stage::Over,
    });
    table.row("Init, failed", &ControlServiceResponse::Init(Err(ControlError::Incomplete("n2".to_owned()))));
}

pub fn change() -> Change {
    Change::Leave("n1".parse().unwrap())
}

pub fn changes() -> Changes {
    [("r".to_owned(), Some("one".to_owned())), ("ttl".to_owned(), None)].into()
}

fn registers() -> Registers {
    let version = Version { at: WallTime(1_700_000_000_000), by: DirectoryId(5) };
    let register = |text: Option<String>| Register { version, text };
    changes().into_iter().map(|(name, text)| (name, register(text))).collect()
}

fn plan() -> Plan {
    Plan { changes: vec![change()], before: layout(), after: layout(), dead: [NodeId(9)].into() }
}

fn transition() -> Transition {
    Transition {
        epoch: Epoch(2),
        phase: Phase::Dual,
        read: LayoutVersion(1),
        newest: LayoutVersion(2),
        waiting: [(NodeId(3), WaitReason::NotCopied)].into(),
        pulled: (4, 5),
        held: 6,
    }
}

fn flaw(key: Option<ObjectKey>, kind: FlawKind) -> Flaw {
    Flaw { partition: Partition(4), key, kind }
}

fn transfers() -> Transfers {
    let copying = CopyProgress {
        done: 4,
        all: 5,
        lasting: Duration::from_millis(1500),
        finished: 3,
        keys: 6,
        bytes: 7,
        stalled: [(NodeId(2), text())].into(),
    };
    Transfers { epoch: Some(Epoch(2)), copying: Some(copying), held: 8, most_bytes_a_second: 9 }
}

pub fn init() -> Init {
    Init {
        members: vec!["n1".parse().unwrap()],
        weights: [("n1".parse().unwrap(), 2)].into(),
        partitions: PartitionCount::try_from(8).unwrap(),
        replicas: ReplicaCount::DEFAULT,
        buckets: rules(),
    }
}

pub fn status() -> NodeStatus {
    NodeStatus {
        name: "n1".parse().unwrap(),
        node: NodeId(1),
        run: Run { directory: DirectoryId(2), counter: 3, nonce: 4 },
        zone: "z1".parse().unwrap(),
        address: "n1:7400".to_owned(),
        standing: NodeStanding::Serving,
        cluster: Some(ClusterId(9)),
        layout: Some(LayoutVersion(1)),
        build: "b".to_owned(),
        uptime: Duration::new(5, 6),
        partitions: 8,
        disk_used_bytes: 1000,
        disk_free_bytes: Some(100_000),
        resident_bytes: None,
        hints: vec![HintsFor { target: NodeId(2), count: 3 }],
        connected: vec![NodeId(2)],
        counters: [("puts".to_owned(), 4)].into(),
    }
}

pub fn faults() -> InjectedFaults {
    InjectedFaults {
        cut_from: [text()].into(),
        ways: [(text(), LinkFault { delay: Duration::from_millis(2), loss: 300 })].into(),
        disk_full: true,
        slow_disk: Duration::from_millis(3),
        clock_ms: -4,
    }
}

fn span(kind: SpanKind) -> Span {
    let (start, took) = (Duration::new(5, 6), Duration::from_millis(1));
    let (name, outcome) = (text(), text());
    Span { trace: 7, id: 8, parent: 9, kind, name, replica: Some(text()), start, took, outcome, has_failed: true }
}

pub fn silenced() -> SilencedConnections {
    SilencedConnections { to: [text()].into(), lost: LostTraffic::Answers }
}

fn metrics() -> NodeMetrics {
    NodeMetrics {
        uptime: Duration::new(5, 6),
        reads: LatencyHistogram(vec![(120, 3), (4_500, 1)]),
        writes: LatencyHistogram(Vec::new()),
        requests: Usage { now: 1, most: 1024 },
        changes: Usage { now: 2, most: 8192 },
        held: vec![HintBacklog {
            target: NodeId(2),
            count: 3,
            bytes: 1000,
            lasting: Duration::from_secs(7),
            left: Some(Duration::from_secs(1)),
        }],
        absent: [(NodeId(2), Duration::from_secs(8))].into(),
        clock: Some(ClockSkew { ahead: Duration::from_millis(9), behind: Duration::ZERO }),
        accepted_connections: 100,
        max_connections: 1024,
    }
}

fn cluster() -> ClusterView {
    let peer = PeerView {
        name: "n1".parse().unwrap(),
        node: NodeId(1),
        zone: "z1".parse().unwrap(),
        address: "n1:7400".to_owned(),
        alive: true,
        standing: "serving".to_owned(),
        cluster: Some(ClusterId(9)),
        layout: Some(LayoutVersion(1)),
        build: "b".to_owned(),
        hints_for: vec![NodeId(2)],
    };
    ClusterView { seen_by: "n2".parse().unwrap(), layout: Some(layout()), peers: vec![peer] }
}

pub fn registration() -> Registration {
    let name = "n1".parse().unwrap();
    Registration { name, directory: DirectoryId(2), in_place_of: Some(DirectoryId(3)) }
}
