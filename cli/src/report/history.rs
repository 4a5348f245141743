//! The layout log, in words.

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::names::{Names, natural};
use starling_admin::units::size;
use starling_core::layout::{Layout, Member};
use starling_core::name::RegionName;
use starling_core::region::{Mesh, RegionLink};
use starling_core::ring::{LogDecree, LogEntry};

use crate::output::{Page, Report, Table, Tone};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct HistoryReport {
    /// The node whose layout log this is. Other members may lack the last entries.
    pub seen_by: String,
    /// Oldest first.
    pub entries: Vec<HistoryEntry>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct HistoryEntry {
    /// The number of the entry. Every request between nodes carries the newest number.
    pub epoch: u64,
    /// `begin`: writes also go to a new layout. `switch`: reads use the new layout. `end`: the previous layout is no
    /// longer used. `register`: a member has another data directory. `emptied`: a node that has left holds no data any
    /// more. `force`: like `begin`, after a removal by force. `regions`: the links to other regions change.
    pub decree: &'static str,
    /// The version of the layout; `null` for `register`, `emptied` and `regions`.
    pub version: Option<u64>,
    /// A description of the entry.
    pub what: Vec<String>,
    /// The checksum of the entry. It covers the checksum of the previous entry.
    pub checksum: String,
}

impl HistoryReport {
    pub fn new(seen_by: String, log: &[LogEntry]) -> HistoryReport {
        let (mut newest, mut mesh, mut names) = (None, Mesh::default(), Names::default());
        let mut entries = Vec::with_capacity(log.len());
        for entry in log {
            names.add_decree(&entry.decree);
            entries.push(HistoryEntry::new(entry, newest, &mesh, &names));
            if let LogDecree::Begin { layout, .. } | LogDecree::Force { layout, .. } = &entry.decree {
                newest = Some(layout);
            }
            if let LogDecree::Regions(next) = &entry.decree {
                mesh.clone_from(next);
            }
        }
        HistoryReport { seen_by, entries }
    }
}

impl HistoryEntry {
    fn new(entry: &LogEntry, before: Option<&Layout>, mesh: &Mesh, names: &Names) -> HistoryEntry {
        let (decree, version, what) = match &entry.decree {
            LogDecree::Begin { layout, dead } => {
                let mut what = before.map_or_else(|| vec![beginning(layout)], |before| differences(before, layout));
                what.extend(dead.iter().map(|node| format!("{} is declared dead", names.node(*node))));
                ("begin", Some(layout.version()), what)
            }
            LogDecree::Force { layout, dead } => {
                let mut what =
                    vec![format!("removal without a majority: the cluster continues as {}", layout.cluster())];
                what.extend(dead.iter().map(|node| format!("{} is removed with its data", names.node(*node))));
                ("force", Some(layout.version()), what)
            }
            LogDecree::Switch(version) => ("switch", Some(*version), vec![format!("layout {version} is read")]),
            LogDecree::End(version) => {
                ("end", Some(*version), vec![format!("what was before layout {version} is gone")])
            }
            LogDecree::Register { node, directory } => {
                ("register", None, vec![format!("directory {directory} stands for {}", names.node(*node))])
            }
            LogDecree::Emptied(node) => {
                ("emptied", None, vec![format!("{} has left, and holds nothing any more", names.node(*node))])
            }
            LogDecree::Regions(after) => ("regions", None, mesh_differences(mesh, after)),
            _ => ("other", None, Vec::new()),
        };
        let version = version.map(|version| version.0);
        HistoryEntry { epoch: entry.epoch.0, decree, version, what, checksum: entry.checksum().to_string() }
    }
}

fn beginning(layout: &Layout) -> String {
    let mut names: Vec<&str> = layout.members().iter().map(|member| member.name.as_str()).collect();
    names.sort_by_key(|name| natural(name));
    format!("the cluster is made, of {}", names.join(", "))
}

fn differences(before: &Layout, after: &Layout) -> Vec<String> {
    let mut differences = Vec::new();
    let mut members: Vec<&Member> = after.members().iter().collect();
    members.sort_by_key(|member| natural(member.name.as_str()));
    for Member { node, name, weight, zone, .. } in members {
        match before.member(*node) {
            None if *weight == 1 => differences.push(format!("{name} joins")),
            None => differences.push(format!("{name} joins with weight {weight}")),
            Some(before) => {
                differences.extend((before.name != *name).then(|| format!("{} is renamed to {name}", before.name)));
                differences.extend((before.weight != *weight).then(|| format!("{name} has weight {weight}")));
                differences.extend((before.zone != *zone).then(|| format!("{name} is in zone {zone}")));
            }
        }
    }
    let gone = before.members().iter().filter(|member| after.member(member.node).is_none());
    differences.extend(gone.map(|member| format!("{} is a member no more", member.name)));
    if before.replicas() != after.replicas() {
        differences.push(format!("the cluster keeps {} replicas", after.replicas()));
    }
    let changed = after.buckets().iter().filter(|(bucket, rules)| before.buckets().get(*bucket) != Some(*rules));
    differences.extend(changed.map(|(bucket, _)| format!("bucket {bucket} has other rules")));
    differences
}

fn mesh_differences(before: &Mesh, after: &Mesh) -> Vec<String> {
    let gone = before.links.keys().filter(|name| !after.links.contains_key(*name));
    let gone = gone.map(|name| format!("{name} is unlinked"));
    let changed = after.links.iter().flat_map(|(name, link)| link_differences(name, before.links.get(name), link));
    let added = after.buckets.0.difference(&before.buckets.0).map(|pattern| format!("{pattern} is replicated"));
    gone.chain(changed).chain(added).collect()
}

fn link_differences(name: &RegionName, before: Option<&RegionLink>, after: &RegionLink) -> Vec<String> {
    let mut differences = Vec::new();
    if before.is_none_or(|before| before.revision != after.revision) {
        differences.push(format!("{name} is linked at {}", after.addresses.join(",")));
    }
    if before.is_some_and(|before| before.is_paused != after.is_paused) {
        differences.push(format!("the link to {name} is {}", if after.is_paused { "paused" } else { "resumed" }));
    }
    if before.and_then(|before| before.rate) != after.rate {
        let limit = after.rate.map_or_else(|| "no limit".to_owned(), |rate| format!("a limit of {}/s", size(rate)));
        differences.push(format!("the link to {name} has {limit}"));
    }
    if before.is_none_or(|before| before.filling.is_empty()) != after.filling.is_empty() {
        differences.push(format!("the fill from {name} {}", if after.filling.is_empty() { "ends" } else { "begins" }));
    }
    differences
}

impl Report for HistoryReport {
    fn show(&self, page: &mut Page) {
        let tone = |entry: &HistoryEntry| if entry.decree == "begin" { Tone::Good } else { Tone::Faint };
        Table::of(&self.entries)
            .right("entry", |entry| Tone::Strong.cell(entry.epoch))
            .right("layout", |entry| entry.version.map(|version| version.to_string()))
            .left("decree", |entry| tone(entry).cell(entry.decree))
            .left("what", |entry| entry.what.join(", "))
            .show(page);
    }
}

#[cfg(test)]
pub mod tests {
    use crate::examples::{layout, regions};
    use starling_core::ids::{ClusterId, DirectoryId, NodeId};
    use starling_core::layout::LayoutVersion;
    use starling_core::ring::Ring;

    use super::*;
    use crate::report::tests::next_layout;

    pub fn report() -> HistoryReport {
        let second = next_layout(|members| {
            members.truncate(4);
            members[0].weight = 2;
        });
        let decrees = [
            LogDecree::Begin { layout: second, dead: [NodeId(5)].into() },
            LogDecree::Switch(LayoutVersion(2)),
            LogDecree::End(LayoutVersion(2)),
            LogDecree::Register { node: NodeId(2), directory: DirectoryId(99) },
        ];
        HistoryReport::new("n1".to_owned(), &log(decrees))
    }

    fn log(decrees: impl IntoIterator<Item = LogDecree>) -> Vec<LogEntry> {
        let mut log = vec![Ring::first_entry(layout())];
        let mut ring = Ring::first(layout()).unwrap();
        for decree in decrees {
            let entry = ring.entry(decree);
            ring = ring.after(&entry).unwrap();
            log.push(entry);
        }
        log
    }

    #[test]
    fn each_entry_is_described_in_words() {
        let expected = "\
entry  layout  decree    what
    1       1  begin     the cluster is made, of n1, n2, n3, n4, n5
    2       2  begin     n1 has weight 2, n5 is a member no more, n5 is declared dead
    3       2  switch    layout 2 is read
    4       2  end       what was before layout 2 is gone
    5       -  register  directory 0000000000000063 stands for n2
";
        assert_eq!(report().text(), expected);
    }

    #[test]
    fn a_removal_by_force_shows_the_new_cluster_id() {
        let layout = next_layout(|members| members.truncate(2)).in_cluster(ClusterId(0xc2));
        let dead = [3, 4, 5].map(NodeId).into();
        let report = HistoryReport::new("n1".to_owned(), &log([LogDecree::Force { layout, dead }]));
        assert_eq!((report.entries[1].decree, report.entries[1].version), ("force", Some(2)));
        assert_eq!(report.entries[1].what[0], "removal without a majority: the cluster continues as 00000000000000c2");
        assert_eq!(report.entries[1].what[3], "n5 is removed with its data");
    }

    #[test]
    fn each_change_of_a_link_is_described() {
        let statuses = [
            regions(|part| part.link.filling = ["carts".parse().unwrap()].into()),
            regions(|part| (part.link.is_paused, part.link.rate) = (true, Some(1 << 20))),
            Default::default(),
        ];
        let decrees = statuses.map(|status| {
            let links = status.links.into_iter().map(|part| (part.name, part.link)).collect();
            LogDecree::Regions(Mesh { buckets: status.buckets, links, ..Mesh::default() })
        });
        let report = HistoryReport::new("n1".to_owned(), &log(decrees));
        let described: Vec<String> = report.entries[1..].iter().map(|entry| entry.what.join(", ")).collect();
        let expected = [
            "us is linked at us1.example.com:7401, the fill from us begins, carts* is replicated",
            "the link to us is paused, the link to us has a limit of 1.0 MiB/s, the fill from us ends",
            "us is unlinked",
        ];
        assert_eq!(described, expected);
    }

    #[test]
    fn each_change_of_a_member_is_described() {
        let after = next_layout(|members| {
            members[0].weight = 2;
            members[1].zone = "z9".parse().unwrap();
            members[3].name = "n9".parse().unwrap();
        });
        assert_eq!(differences(&layout(), &after), ["n1 has weight 2", "n2 is in zone z9", "n4 is renamed to n9"]);
    }
}
