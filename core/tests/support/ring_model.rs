//! A model of ring changes: nodes read and write one key on a network that loses, repeats and reorders messages, while they
//! crash, lose disks, and change the layout.
//!
//! Each write adds a sibling. How entries of the layout log are chosen is left to `paxos_model.rs`: here any node that knows the
//! whole log can append to it. Everything else happens as on a real node, by the ring that the node knows.

mod copies;
mod layout_log;
mod messages;
mod promises;
mod requests;
mod scenarios;

use std::collections::{BTreeMap, BTreeSet};

use proptest::sample::Index;
use starling_core::clock::{Dot, History};
use starling_core::coordinate::{self, coordinate};
use starling_core::dot_generator::{DotGenerator, TrustedCounters};
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, ClusterId, DirectoryId, NodeId, RequestId};
use starling_core::kind::ValueKind;
use starling_core::layout::{FirstLayout, Layout, LayoutVersion, Member};
use starling_core::name::ObjectKey;
use starling_core::object::{CausalContext, Object, Value};
use starling_core::rebuild::Rebuild;
use starling_core::replica::Record;
use starling_core::ring::{LogEntry, Ring};
use starling_core::token::{Partition, PartitionCount};
use starling_core::transition::{Progress, Pull};

use self::messages::Message;
use self::requests::{Acknowledged, Request};
use self::scenarios::Step;
pub use self::scenarios::{Scenario, scenarios};
use super::{UNLIMITED, copies as replica_count, rings};

type WriteNumber = usize;
type Writes = BTreeSet<WriteNumber>;

/// All nodes, members or not.
const NODES: u64 = 7;
/// The directory that mints all dots.
const COORDINATOR: DirectoryId = DirectoryId(u64::MAX);

struct Node {
    directory: DirectoryId,
    ring: Ring,
    disk_lost: bool,
    rebuild: Rebuild,
    record: Record,
    pulled: BTreeSet<Pull>,
    pulled_version: Option<LayoutVersion>,
    copied: Option<LayoutVersion>,
    /// This field and the next exist only in memory.
    requests: BTreeMap<usize, Request>,
    progress: BTreeMap<NodeId, Progress>,
}

struct Run {
    key: ObjectKey,
    log: Vec<LogEntry>,
    /// The ring after the whole log.
    ring: Ring,
    nodes: BTreeMap<NodeId, Node>,
    in_flight: Vec<Message>,
    requests: usize,
    /// All directories that ever stored a write.
    holders_ever: BTreeMap<WriteNumber, BTreeSet<DirectoryId>>,
    lost: BTreeSet<DirectoryId>,
    acknowledged: BTreeMap<WriteNumber, Acknowledged>,
}

impl Scenario {
    pub fn run(&self) -> Result<(), String> {
        let bucket = "b".parse().expect("a name");
        let key = ObjectKey::new(bucket, vec![self.key]).expect("a key");
        let first = FirstLayout {
            cluster: ClusterId(1),
            partitions: PartitionCount::try_from(8).expect("a power of two"),
            replicas: replica_count(self.replicas),
            members: (1..=self.members).map(member).collect(),
            buckets: BTreeMap::new(),
        };
        let layout = Layout::first(first).expect("members differ");
        let ring = Ring::first(layout.clone()).expect("it is the first");
        let mut run = Run {
            key,
            log: vec![Ring::first_entry(layout)],
            nodes: (1..=NODES).map(|node| (NodeId(node), Node::with(DirectoryId(node), ring.clone()))).collect(),
            ring,
            in_flight: Vec::new(),
            requests: 0,
            holders_ever: BTreeMap::new(),
            lost: BTreeSet::new(),
            acknowledged: BTreeMap::new(),
        };
        for step in &self.steps {
            run.apply_step(step)?;
            run.check()?;
        }
        run.end_without_failures()
    }
}

fn member(number: u64) -> Member {
    let zone = format!("z{}", number % 3).parse().expect("a zone");
    Member { directory: DirectoryId(number), zone, ..rings::member(number) }
}

fn minter(directory: DirectoryId) -> DotGenerator {
    DotGenerator { directory, run: 1, trusted: TrustedCounters::OfThisRun }
}

/// The object that a write without a context sends to the replicas. Each write has its own history.
fn object_of(write: WriteNumber) -> Object {
    let (mut object, number) = (Object::default(), write as u64);
    let write = coordinate::Mutation {
        value: Value::live("v".into()),
        seen: CausalContext::default(),
        request: RequestId(number.into()),
        condition: None,
        kind: ValueKind::Siblings,
        wall: Hlc::from_millis(number),
        typed: None,
        exceeds_limits: false,
        is_retry: false,
        remembered_since: None,
        receipt_only: false,
        fresh_birth: Birth(number),
    };
    coordinate(&mut object, &mut None, write, &minter(COORDINATOR), &UNLIMITED)
        .expect("without limits no write is refused");
    object
}

fn writes_in(object: &Object) -> Writes {
    object.siblings().iter().map(|sibling| sibling.request.0 as usize).collect()
}

fn holds(node: &Node, write: WriteNumber) -> bool {
    let history = History { directory: COORDINATOR, birth: Birth(write as u64) };
    node.record.object.clock().covers(&Dot { history, counter: 1 })
}

impl Node {
    fn with(directory: DirectoryId, ring: Ring) -> Node {
        Node {
            directory,
            ring,
            disk_lost: false,
            rebuild: Rebuild::default(),
            record: Record::default(),
            pulled: BTreeSet::new(),
            pulled_version: None,
            copied: None,
            requests: BTreeMap::new(),
            progress: BTreeMap::new(),
        }
    }

    /// Whether the node has its disk and is not rebuilding.
    fn has_all_data(&self) -> bool {
        !self.disk_lost && self.rebuild.partitions().next().is_none()
    }

    fn id_of(nodes: &BTreeMap<NodeId, Node>, which: &Index) -> NodeId {
        *nodes.keys().nth(which.index(nodes.len())).expect("there are nodes")
    }
}

impl Run {
    fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).expect("the node exists")
    }

    fn apply_step(&mut self, step: &Step) -> Result<(), String> {
        let of = |which: &Index| Node::id_of(&self.nodes, which);
        match step {
            Step::Network(step) => {
                if let Some(message) = step.apply(&mut self.in_flight) {
                    self.deliver(message)?;
                }
            }
            Step::Write(by) => self.write(of(by)),
            Step::Read(by) => self.read(of(by)),
            Step::Change { by, change, by_force } => self.change(of(by), change, *by_force),
            Step::Advance(by) => self.advance(of(by)),
            Step::LearnDecree(from, to) => self.send_next_decree(of(from), of(to)),
            Step::AskProgress(by) => self.ask_progress(of(by)),
            Step::Pull(by) => self.pull(of(by)),
            Step::Offer(by) => self.offer(of(by)),
            Step::Crash(which) => {
                let node = of(which);
                let node = self.node(node);
                node.requests.clear();
                node.progress.clear();
            }
            // Only one disk is lost at a time, because two lost disks can lose a write with two copies.
            Step::LoseDisk(which) => {
                let node = of(which);
                if self.ring.is_member(node)
                    && self.nodes.values().all(Node::has_all_data)
                    && self.ring.members().len() > 1
                {
                    self.lose_disk(node);
                }
            }
            Step::Register { by } => self.register(of(by)),
            Step::Compare(by) => self.compare(of(by)),
        }
        Ok(())
    }

    fn lose_disk(&mut self, node: NodeId) {
        let node = self.node(node);
        node.disk_lost = true;
        node.record = Record::default();
        node.requests.clear();
        let directory = node.directory;
        self.lost.insert(directory);
    }

    /// The partition of the key.
    fn partition(&self) -> Partition {
        self.ring.read().partition_of(&self.key)
    }

    /// Whether a node takes part in requests.
    fn serves(&self, id: NodeId) -> bool {
        let node = &self.nodes[&id];
        let is_registered = node.ring.directory_of(id) == Some(node.directory);
        !node.disk_lost && is_registered && node.ring.departure_of(id).is_none()
    }

    fn is_complete(&self, id: NodeId) -> bool {
        !self.nodes[&id].rebuild.is_rebuilding(self.partition())
    }
}
