//! The names of nodes, for answers that contain only ids.

use std::collections::BTreeMap;

use starling_core::ids::{DirectoryId, NodeId};
use starling_core::layout::Layout;
use starling_core::ring::{LogDecree, LogEntry};
use starling_proto::control::{ClusterView, PeerView};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Names {
    nodes: BTreeMap<NodeId, String>,
    directories: BTreeMap<DirectoryId, String>,
}

impl Names {
    pub fn of_layout(layout: &Layout) -> Names {
        let mut names = Names::default();
        names.add_members(layout);
        names
    }

    /// The names of all current and former members, and the owners of all their directories.
    pub fn of_log(log: &[LogEntry]) -> Names {
        let mut names = Names::default();
        log.iter().for_each(|entry| names.add_decree(&entry.decree));
        names
    }

    /// The names of all nodes that a node knows, members or not.
    pub fn of_view(view: &ClusterView) -> Names {
        let mut names = view.layout.as_ref().map(Names::of_layout).unwrap_or_default();
        for peer in &view.peers {
            names.nodes.entry(peer.node).or_insert_with(|| peer.name.to_string());
        }
        names
    }

    pub fn of_peers(peers: &[PeerView]) -> Names {
        let nodes = peers.iter().map(|peer| (peer.node, peer.name.to_string())).collect();
        Names { nodes, ..Names::default() }
    }

    pub fn add_decree(&mut self, decree: &LogDecree) {
        match decree {
            LogDecree::Begin { layout, .. } | LogDecree::Force { layout, .. } => self.add_members(layout),
            LogDecree::Register { node, directory } => drop(self.directories.insert(*directory, self.node(*node))),
            _ => {}
        }
    }

    fn add_members(&mut self, layout: &Layout) {
        for member in layout.members() {
            self.nodes.insert(member.node, member.name.to_string());
            self.directories.insert(member.directory, member.name.to_string());
        }
    }

    /// The name of a node, or its id if the name is not known.
    pub fn node(&self, node: NodeId) -> String {
        self.nodes.get(&node).cloned().unwrap_or_else(|| node.to_string())
    }

    /// The owner of a directory. A layout knows only the present directories of its members; the layout log knows all.
    pub fn directory(&self, directory: DirectoryId) -> Option<String> {
        self.directories.get(&directory).cloned()
    }
}

/// Sorts `n2` before `n10`.
pub fn natural(name: &str) -> (String, u64, String) {
    let stem = name.trim_end_matches(|c: char| c.is_ascii_digit());
    (stem.to_owned(), name[stem.len()..].parse().unwrap_or(0), name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_sorted_by_their_numbers() {
        let mut names = vec!["n10", "n2", "a"];
        names.sort_by_key(|name| natural(name));
        assert_eq!(names, ["a", "n2", "n10"]);
    }
}
