//! What a node publishes about itself.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use starling_core::ids::{ClusterId, NodeId, Run};
use starling_core::layout::LayoutVersion;
use starling_core::name::{NodeName, Zone};
use starling_core::ring::{EntryChecksum, Epoch};
use starling_core::settings::SettingsChecksum;

/// Longest address: a DNS name of 253 bytes, a colon, a port.
pub const MAX_ADDRESS_BYTES: usize = 259;
/// Maximum length of a [`ShortText`].
pub const MAX_TEXT_BYTES: usize = 200;
/// Maximum number of hint targets that a node lists. A node with more announces that it may hold hints for any node.
pub const MAX_HINT_TARGETS: usize = 256;

/// What a node publishes about itself. It is not stored anywhere: each start of the node makes a new one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Announcement {
    pub name: NodeName,
    pub zone: Zone,
    pub run: Run,
    /// The address of the node's RPC services.
    pub address: Address,
    /// The versions of the wire protocol that the node supports.
    pub protocol: RangeInclusive<u16>,
    /// Optional abilities, one bit each.
    pub features: u64,
    /// Version and git hash, for display.
    pub build: ShortText,
    /// None until the node belongs to a cluster.
    pub cluster: Option<ClusterId>,
    /// The layout that the node uses for reads.
    pub layout: Option<LayoutVersion>,
    /// The last entry of the layout log that the node has adopted and synced.
    pub log: Option<(Epoch, EntryChecksum)>,
    pub hints_for: HintTargets,
    /// The node is rebuilding: its data directory is new, and may lack acknowledged writes (R8).
    pub is_rebuilding: bool,
    /// Checksum of the node's cluster and bucket settings. Nodes compare checksums to notice that their settings
    /// differ.
    pub settings: SettingsChecksum,
    /// Checksum of the node's index catalog. None while the catalog is empty.
    pub catalog: Option<u64>,
    /// An operator has drained the node. It still serves as a replica, but coordinates no requests.
    pub is_drained: bool,
    pub standing: Standing,
}

/// Whether a node wants to receive requests. Do not add a variant: nodes of other builds could not decode the
/// announcement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    /// The node is recovering, and answers no request yet.
    Starting,
    Serving,
    /// The node's directory is an old copy (R3), or its disk failed. An operator has to act.
    Retired {
        reason: ShortText,
    },
    /// The node is about to stop, and should be asked last.
    Leaving,
}

/// The nodes for which a node holds hints. Readers use the set to find nodes that may lack writes, so listing too many
/// targets is safe and listing too few is not. With more than [`MAX_HINT_TARGETS`] targets, the set therefore stands
/// for all nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HintTargets(Targets);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Targets {
    Listed(BTreeSet<NodeId>),
    Any,
}

impl HintTargets {
    pub fn none() -> HintTargets {
        HintTargets(Targets::Listed(BTreeSet::new()))
    }

    pub fn anyone() -> HintTargets {
        HintTargets(Targets::Any)
    }

    pub fn may_include(&self, node: NodeId) -> bool {
        match &self.0 {
            Targets::Listed(nodes) => nodes.contains(&node),
            Targets::Any => true,
        }
    }

    /// The targets, ascending; none if there are too many to list.
    pub fn named(&self) -> Option<&BTreeSet<NodeId>> {
        match &self.0 {
            Targets::Listed(nodes) => Some(nodes),
            Targets::Any => None,
        }
    }
}

impl Default for HintTargets {
    fn default() -> Self {
        HintTargets::none()
    }
}

impl FromIterator<NodeId> for HintTargets {
    fn from_iter<I: IntoIterator<Item = NodeId>>(nodes: I) -> Self {
        let mut named = BTreeSet::new();
        for node in nodes {
            named.insert(node);
            if named.len() > MAX_HINT_TARGETS {
                return HintTargets::anyone();
            }
        }
        HintTargets(Targets::Listed(named))
    }
}

/// `host:port`, with a name or an IP address as host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address(String);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not an address: expected host:port, at most {MAX_ADDRESS_BYTES} bytes")]
pub struct InvalidAddress(String);

impl Address {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for Address {
    type Error = InvalidAddress;

    fn try_from(text: String) -> Result<Self, InvalidAddress> {
        if is_address(&text) { Ok(Address(text)) } else { Err(InvalidAddress(text)) }
    }
}

impl FromStr for Address {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        text.to_owned().try_into()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let dialable = port.parse::<u16>().is_ok_and(|port| port != 0);
    dialable && !host.is_empty() && text.len() <= MAX_ADDRESS_BYTES && text.chars().all(|c| c.is_ascii_graphic())
}

/// One line of text for display, cut off after [`MAX_TEXT_BYTES`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ShortText(String);

impl ShortText {
    pub fn new(text: &str) -> ShortText {
        let cut = text.floor_char_boundary(MAX_TEXT_BYTES);
        ShortText(text[..cut].replace(char::is_control, " "))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ShortText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_for_too_many_nodes_count_as_hints_for_every_node() {
        let last = MAX_HINT_TARGETS as u64;
        let named: HintTargets = (1..=last).map(NodeId).collect();
        assert!(named.may_include(NodeId(last)) && !named.may_include(NodeId(last + 1)));
        let many: HintTargets = (1..=last + 1).map(NodeId).collect();
        assert_eq!(many, HintTargets::anyone());
        assert!(many.may_include(NodeId(u64::MAX)));
    }

    #[test]
    fn an_address_has_a_host_and_a_port() {
        for address in ["n1:7400", "10.0.0.1:1", "[::1]:7400", "n1.example.org:65535"] {
            assert!(address.parse::<Address>().is_ok(), "{address}");
        }
        for nonsense in ["", "n1", ":7400", "n1:", "n1:0", "n1:65536", "n 1:7400"] {
            assert!(nonsense.parse::<Address>().is_err(), "{nonsense}");
        }
        assert!(format!("{}:7400", "n".repeat(255)).parse::<Address>().is_err());
    }

    #[test]
    fn a_short_text_has_one_line_and_a_limit() {
        assert_eq!(ShortText::new("the disk\nfailed").as_str(), "the disk failed");
        let umlauts = ShortText::new(&"x".repeat(MAX_TEXT_BYTES - 1).chars().chain("ü".chars()).collect::<String>());
        assert_eq!(umlauts.as_str().len(), MAX_TEXT_BYTES - 1);
    }
}
