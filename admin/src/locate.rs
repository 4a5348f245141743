//! The replicas of a key: where they are, and what each holds.

use schemars::JsonSchema;
use serde::Serialize;
use starling_core::clock::{Clock, History};
use starling_core::ids::NodeId;
use starling_core::kind::ValueKind;
use starling_core::layout::Layout;
use starling_core::name::ObjectKey;
use starling_proto::data::{Location, ReplicaContent};

use crate::blob::Blob;
use crate::bucket_names::NamedBucket;
use crate::declaration::{Declaration, Declared, Parameters, Right, Topic};
use crate::names::Names;

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Location")]
pub struct LocateReport {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    pub key: Blob,
    /// The position of the key on the ring, as 16 hexadecimal digits.
    #[schemars(regex(pattern = "^[0-9a-f]{16}$"))]
    pub token: String,
    /// The partition of the key.
    pub partition: u16,
    /// The number of all partitions.
    pub partitions: u32,
    /// What happens to concurrent writes.
    #[schemars(extend("enum" = ["siblings", "last_write_wins", "counter", "set", "map", "strict"]))]
    pub mode: &'static str,
    /// In order of preference: primaries, then fallbacks.
    pub replicas: Vec<Replica>,
}

#[derive(Serialize, JsonSchema)]
pub struct Replica {
    pub node: String,
    pub id: String,
    pub zone: Option<String>,
    #[schemars(extend("enum" = ["primary", "fallback"]))]
    pub role: &'static str,
    /// Whether gossip considers the node alive; `null` if the node was not asked.
    pub alive: Option<bool>,
    /// What the node holds for the key.
    #[schemars(extend("enum" = ["copy", "nothing", "unknown"]))]
    pub holds: &'static str,
    /// The number of siblings in its copy; 0 for a deleted key. A counter, a set or a map is made of siblings too.
    pub siblings: Option<usize>,
    /// The clock of its copy, with an entry for each history of writes.
    pub clock: Vec<ClockEntry>,
    /// Another copy has writes that this copy lacks.
    pub behind: Option<bool>,
    /// Why `holds` is `unknown`.
    pub reason: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub struct ClockEntry {
    /// The member that owns the directory; `null` if no member does any more.
    pub node: Option<String>,
    /// The id of the data directory that coordinated these writes.
    pub directory: String,
    /// The id of the history.
    pub birth: String,
    /// The number of its last write.
    pub counter: u64,
}

impl Declared for LocateReport {
    const DECLARATION: Declaration =
        Declaration::new("locate", "Show what each replica of a key holds", Topic::Cluster, Right::Read)
            .parameters(Parameters::Key)
            .command("locate");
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
            bucket: NamedBucket::of(key.bucket()),
            key: Blob(key.key().clone()),
            token: location.token.to_string(),
            partition: preference.partition().0,
            partitions: layout.partitions().get(),
            mode: ValueKind::of_values(key.bucket().properties().values, location.mode).name(),
            replicas: primaries.chain(fallbacks).collect(),
        }
    }
}
