//! Short names for hosts, ids, clocks and objects, as the transcript prints them. `docs/internals/simulator.md` explains the notation.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use rand::RngExt as _;
use starling_core::clock::{Clock, Dot, History};
use starling_core::ids::{DirectoryId, NodeId, RequestId};
use starling_core::name::ObjectKey;
use starling_core::object::{Object, Sibling, TtlExtension, Value};
use starling_core::strict::{Ballot, Register};
use starling_core::transaction::{AttemptId, Obstacle};
use starling_storage::Identity;

use crate::kernel::network::HostId;
use crate::kernel::rng::rng_for;
use crate::kernel::time::SimTime;
use crate::scenario::Scenario;

/// For a value longer than this, only its length is printed.
const MAX_PRINTED_BYTES: usize = 64;

/// All regions share these names, because dots cross the links.
pub type DirectoryNames = Arc<RwLock<BTreeMap<DirectoryId, String>>>;

pub struct Names {
    /// The identity of each node at the start.
    initial: Vec<Identity>,
    /// The identity of each node after its disk was wiped.
    after_wipe: Vec<Identity>,
    clients: usize,
    nodes: BTreeMap<NodeId, String>,
    region: Option<usize>,
    directories: DirectoryNames,
}

impl Names {
    pub fn new(scenario: &Scenario, directories: DirectoryNames) -> Names {
        let mut rng = rng_for(scenario.seed, "identities");
        let mut identity = |index: usize| Identity {
            name: format!("n{}", index + 1).parse().expect("a valid name"),
            node: NodeId(rng.random()),
            directory: DirectoryId(rng.random()),
        };
        let initial: Vec<Identity> = (0..scenario.nodes).map(&mut identity).collect();
        let after_wipe: Vec<Identity> = (0..scenario.nodes).map(&mut identity).collect();
        let (mut nodes, region) = (BTreeMap::new(), scenario.region_number());
        for (identities, suffix) in [(&initial, ""), (&after_wipe, "'")] {
            for Identity { name, node, directory } in identities {
                nodes.insert(*node, format!("{name}{suffix}"));
                let name = qualified(region, format!("{name}{suffix}"));
                directories.write().unwrap_or_else(PoisonError::into_inner).insert(*directory, name);
            }
        }
        Names { initial, after_wipe, clients: scenario.clients, nodes, region, directories }
    }

    /// None in a run without regions.
    pub fn region(&self) -> Option<usize> {
        self.region
    }

    pub fn initial_identities(&self) -> &[Identity] {
        &self.initial
    }

    /// The identity of the node at the start.
    pub fn identity(&self, host: HostId) -> &Identity {
        &self.initial[host.0]
    }

    pub fn identity_after_wipe(&self, host: HostId) -> &Identity {
        &self.after_wipe[host.0]
    }

    pub fn host(&self, host: HostId) -> String {
        self::host(host, self.initial.len(), self.clients)
    }

    pub fn node(&self, node: NodeId) -> String {
        self.nodes.get(&node).cloned().unwrap_or_else(|| node.to_string())
    }

    pub fn directories(&self) -> BTreeMap<DirectoryId, String> {
        self.directories.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Names a directory that a node has created during the run.
    pub fn add_directory(&self, identity: &Identity) {
        let mut directories = self.directories.write().unwrap_or_else(PoisonError::into_inner);
        directories.insert(identity.directory, qualified(self.region, format!("{}''", identity.name)));
    }

    pub fn history(&self, history: &History) -> String {
        let directory = history.directory;
        let directories = self.directories.read().unwrap_or_else(PoisonError::into_inner);
        let owner = directories.get(&directory).cloned().unwrap_or_else(|| directory.to_string());
        // A key has few histories, so four digits are enough.
        format!("{owner}/{:04x}", history.birth.0 >> 48)
    }

    pub fn dot(&self, dot: &Dot) -> String {
        format!("{}:{}", self.history(&dot.history), dot.counter)
    }

    pub fn clock(&self, clock: &Clock) -> String {
        if let Some(of_strict_key) = ballot_in(clock) {
            return format!("{{{}}}", ballot(of_strict_key));
        }
        let entries: Vec<String> =
            clock.entries().map(|(history, counter)| format!("{}:{counter}", self.history(history))).collect();
        format!("{{{}}}", entries.join(" "))
    }

    /// Formats an object as its siblings followed by its clock: `[c1.4@n2/3f09:1] {n2/3f09:1}`.
    pub fn object(&self, object: &Object) -> String {
        if let (Some(_), [state, _receipts]) = (ballot_in(object.clock()), object.siblings()) {
            let mut parts = vec![value(&state.value)];
            parts.extend(Register::pending_write(object).map(|write| format!("then {}", value(&write.value))));
            parts.extend(Register::obstacles_of(object).unwrap_or_default().iter().map(obstacle));
            return format!("[{}] {}", parts.join("; "), self.clock(object.clock()));
        }
        let siblings: Vec<String> = object
            .siblings()
            .iter()
            .map(|sibling| format!("{}@{}", content(sibling), self.dot(&sibling.dot)))
            .collect();
        format!("[{}] {}", siblings.join(", "), self.clock(object.clock()))
    }
}

pub fn region(number: usize) -> &'static str {
    ["a", "b", "c"][number]
}

/// Makes a name unique among all regions, as in `b.n1`.
pub fn qualified(number: Option<usize>, name: String) -> String {
    match number {
        Some(number) => format!("{}.{name}", region(number)),
        None => name,
    }
}

/// `n1` for a node, `c1` for a client, `op` for the operator, `b.1` for a host of another region.
pub fn host(host: HostId, nodes: usize, clients: usize) -> String {
    if host.region().is_some() {
        return qualified(host.region(), (host.local().0 + 1).to_string());
    }
    match host.0.checked_sub(nodes) {
        None => format!("n{}", host.0 + 1),
        Some(client) if client < clients => format!("c{}", client + 1),
        Some(_) => "op".to_owned(),
    }
}

/// The epoch and the counter, as in `ballot 4.17`.
pub fn ballot(ballot: Ballot) -> String {
    format!("ballot {}.{}", ballot.epoch(), ballot.0 % (1 << 44))
}

/// None unless this is the clock of a strict key, whose histories belong to no directory.
pub fn ballot_in(clock: &Clock) -> Option<Ballot> {
    clock.entries().find(|(history, _)| history.directory == DirectoryId(0)).map(|(_, counter)| Ballot(counter))
}

fn content(sibling: &Sibling) -> String {
    if TtlExtension::of(sibling).is_some() {
        return "extension".to_owned();
    }
    if sibling.is_removal() && !sibling.is_tombstone() { "reset".to_owned() } else { value(&sibling.value) }
}

pub fn value(value: &Value) -> String {
    let Some(bytes) = value.bytes() else { return "deleted".to_owned() };
    let mut text = match bytes.len() {
        length if length > MAX_PRINTED_BYTES => format!("{length} bytes"),
        _ => bytes.escape_ascii().to_string(),
    };
    if let Some(until) = value.until() {
        let until = until.0.saturating_sub(SimTime::default().wall().0);
        text += &format!(" until {}.{:03}", until / 1000, until % 1000);
    }
    if let Some(metadata) = value.metadata() {
        let tags = crate::workload::tags::in_metadata(metadata);
        text += &if tags.is_empty() { format!(" as {}", metadata.content_type()) } else { format!(" tagged {tags:?}") };
    }
    text
}

/// Eight random digits, which are enough to distinguish the requests of a run.
pub fn request(request: RequestId) -> String {
    format!("{:08x}", if request.date().is_some() { request.0 & 0xffff_ffff } else { request.0 >> 96 })
}

/// Four hexadecimal digits of the attempt's nonce, and the last digits of the attempt's date.
pub fn attempt(AttemptId { date, nonce }: AttemptId) -> String {
    format!("attempt {:04x}.{}", nonce >> 48, date.0 % 100_000)
}

pub fn obstacle(obstacle: &Obstacle) -> String {
    match obstacle {
        Obstacle::Intent(owner) => format!("the intent of {}", attempt(owner.attempt)),
        Obstacle::Commit(commit) => format!("the open commit of {}", attempt(commit.attempt)),
    }
}

pub fn key(key: &ObjectKey) -> String {
    format!("{}/{}", key.bucket(), String::from_utf8_lossy(key.key()))
}
