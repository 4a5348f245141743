//! The replicas of a key: where they are, and what each holds.

use serde::Serialize;
use starling_core::clock::{Clock, History};
use starling_core::ids::NodeId;
use starling_core::kind::ValueKind;
use starling_core::layout::Layout;
use starling_core::name::ObjectKey;
use starling_proto::data::{Location, ReplicaContent};

use crate::blob::Blob;
use crate::names::Names;

#[derive(Serialize)]
pub struct LocateReport {
    pub bucket: String,
    pub key: Blob,
    pub token: String,
    pub partition: u16,
    pub partitions: u32,
    pub mode: &'static str,
    /// In order of preference: primaries, then fallbacks.
    pub replicas: Vec<Replica>,
}

#[derive(Serialize)]
pub struct Replica {
    pub node: String,
    pub id: String,
    pub zone: Option<String>,
    pub role: &'static str,
    /// None if the node was not asked.
    pub alive: Option<bool>,
    pub holds: &'static str,
    pub siblings: Option<usize>,
    pub clock: Vec<ClockEntry>,
    /// Another copy has seen writes that this one has not.
    pub behind: Option<bool>,
    /// Why it is not known what the replica holds.
    pub reason: Option<String>,
}

#[derive(Serialize)]
pub struct ClockEntry {
    /// The owner of the directory.
    pub node: Option<String>,
    pub directory: String,
    pub birth: String,
    pub counter: u64,
}

impl LocateReport {
    pub fn new(key: &ObjectKey, location: &Location, layout: &Layout, names: &Names) -> LocateReport {
        let mut newest = Clock::default();
        for view in &location.replicas {
            if let ReplicaContent::Copy { clock, .. } = &view.holds {
                newest.merge(clock);
            }
        }
        let entry = |(history, counter): (&History, u64)| ClockEntry {
            node: names.directory(history.directory),
            directory: history.directory.to_string(),
            birth: history.birth.to_string(),
            counter,
        };
        let replica = |node: &NodeId, role| {
            let view = location.replicas.iter().find(|view| view.node == *node);
            let (holds, copy, reason) = match view.map(|view| &view.holds) {
                Some(ReplicaContent::Copy { clock, siblings }) => ("copy", Some((clock, *siblings)), None),
                Some(ReplicaContent::Nothing) => ("nothing", None, None),
                Some(ReplicaContent::Unknown(reason)) => ("unknown", None, Some(reason.clone())),
                None => ("unknown", None, Some("was not asked".to_owned())),
            };
            Replica {
                node: names.node(*node),
                id: node.to_string(),
                zone: layout.member(*node).map(|member| member.zone.to_string()),
                role,
                alive: view.map(|view| view.alive),
                holds,
                siblings: copy.map(|(_, siblings)| siblings),
                clock: copy.iter().flat_map(|(clock, _)| clock.entries()).map(entry).collect(),
                behind: copy.map(|(clock, _)| !clock.covers_all(&newest)),
                reason,
            }
        };
        let preference = &location.preference;
        let primaries = preference.primaries().iter().map(|node| replica(node, "primary"));
        let fallbacks = preference.fallbacks().iter().map(|node| replica(node, "fallback"));
        LocateReport {
            bucket: key.bucket().to_string(),
            key: Blob(key.key().clone()),
            token: location.token.to_string(),
            partition: preference.partition().0,
            partitions: layout.partitions().get(),
            mode: ValueKind::from(location.mode).name(),
            replicas: primaries.chain(fallbacks).collect(),
        }
    }
}
