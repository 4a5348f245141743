//! Single nodes: their information, hints, and readiness to stop.

use std::collections::BTreeSet;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::hints::HintsReport;
use starling_admin::names::{Names, natural};
use starling_admin::node_info::{InfoReport, NodeInfo};
use starling_admin::units::{age, count, plural, size};
use starling_core::ids::NodeId;
use starling_proto::conditions::SecurityConditions;
use starling_proto::control::{DrainStatus, UndeliveredHints};

use crate::output::{Page, Report, Table, Tone};
use crate::report::{protection, show_silent};

#[derive(Serialize, JsonSchema)]
pub struct DrainReport {
    node: String,
    /// The node coordinates no new requests; `false` with `--undo`.
    drained: bool,
    /// No request is under way, the node holds no hints for nodes that are alive, and `waits_for` is empty. Otherwise the
    /// exit code is 1, except with `--undo`.
    pub safe_to_stop: bool,
    /// The requests that it still coordinates.
    under_way: u64,
    /// The hints on its disk, by target.
    keeps: Vec<KeptHints>,
    /// The members that are down, drained, full or rebuilding, and without which a stop would leave keys without a majority.
    waits_for: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct KeptHints {
    /// The node that the hints are for.
    target: String,
    /// The number of hints.
    count: u64,
    /// The target is alive.
    alive: bool,
}

/// The node that represents a member from now on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ReplaceDiskReport {
    /// The member.
    pub node: String,
    /// The address of the node that represents the member from now on.
    pub address: String,
    /// The id of its data directory.
    pub directory: String,
}

impl DrainReport {
    pub fn new(node: &str, drain: DrainStatus, awaited: &BTreeSet<NodeId>, names: &Names) -> DrainReport {
        let DrainStatus { drained, under_way, hints } = drain;
        let safe_to_stop = drained && under_way == 0 && hints.iter().all(|held| !held.alive) && awaited.is_empty();
        let mut waits_for: Vec<String> = awaited.iter().map(|member| names.node(*member)).collect();
        waits_for.sort_by_key(|name| natural(name));
        let kept = |UndeliveredHints { target, count, alive }| KeptHints { target: names.node(target), count, alive };
        let mut keeps: Vec<KeptHints> = hints.into_iter().map(kept).collect();
        keeps.sort_by_key(|kept| natural(&kept.target));
        DrainReport { node: node.to_owned(), drained, safe_to_stop, under_way, keeps, waits_for }
    }
}

impl Report for InfoReport {
    fn show(&self, page: &mut Page) {
        for (index, node) in self.nodes.iter().enumerate() {
            if index > 0 {
                page.blank();
            }
            show_node(node, page);
        }
        show_silent(&self.silent, page);
        protection::show_warnings(&self.security_warnings, page);
    }
}

fn show_node(node: &NodeInfo, page: &mut Page) {
    let NodeInfo { state, reason, connected, .. } = node;
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let free = node.disk_free_bytes.map(|free| format!(", {} free", size(free))).unwrap_or_default();
    let mut facts = vec![
        ("state", reason.as_ref().map_or_else(|| state.to_string(), |reason| format!("{state}: {reason}"))),
        ("address", node.address.clone()),
        ("zone", node.zone.clone()),
        ("node id", node.id.clone()),
        ("directory", format!("{}, start {}", node.directory, node.start)),
        ("cluster", or_dash(node.cluster.clone())),
        ("layout", or_dash(node.layout.map(|version| version.to_string()))),
        ("partitions", format!("primary of {}", count(node.partitions))),
        ("hints", count(node.hints)),
        ("connected", if connected.is_empty() { "-".to_owned() } else { connected.join(", ") }),
        ("disk", format!("{}{free}", size(node.disk_used_bytes))),
        ("memory", or_dash(node.resident_bytes.map(size))),
        ("up for", age(Duration::from_millis(node.uptime_ms))),
        ("build", node.build.clone()),
    ];
    facts.extend(node.protection.map(|name| ("protection", protection::described(name))));
    facts.extend(node.certificate_expires.as_ref().map(|at| ("certificate", format!("valid until {at}"))));
    // The security counters encode states, not counts, and are shown above in words.
    let security = node.security.map(SecurityConditions::counters).unwrap_or_default();
    let counters = node.counters.iter().filter(|(name, _)| !security.contains_key(*name));
    facts.extend(counters.map(|(name, number)| (name.as_str(), count(*number))));
    page.line(page.paint(&node.node, Tone::Strong));
    page.facts(&facts);
}

impl Report for HintsReport {
    fn show(&self, page: &mut Page) {
        if self.hints.is_empty() {
            page.line("no node holds hints");
        } else {
            Table::of(&self.hints)
                .left("node", |hints| Tone::Strong.cell(&hints.node))
                .left("target", |hints| hints.target.clone())
                .right("hints", |hints| Tone::Warn.cell(count(hints.count)))
                .show(page);
            page.line(format!("{} in total", plural(self.total, "hint")));
        }
        show_silent(&self.silent, page);
    }
}

impl Report for DrainReport {
    fn show(&self, page: &mut Page) {
        if !self.drained {
            return page.line(format!("{} coordinates requests again", self.node));
        }
        page.line(format!("{} coordinates no new requests", self.node));
        if self.under_way > 0 {
            page.line(format!("{} still in flight", plural(self.under_way, "request")));
        }
        for KeptHints { target, count, alive } in &self.keeps {
            let what = if *alive { "being delivered" } else { "which is down: they stay on the disk until it is back" };
            page.prose(format!("{} for {target}, {what}", plural(*count, "hint")));
        }
        if !self.waits_for.is_empty() {
            let members = self.waits_for.join(", ");
            page.prose(format!(
                "a stop would leave keys without a majority; down, drained, full or rebuilding: {members}"
            ));
        }
        page.line(match self.safe_to_stop {
            true => page.paint("it is safe to stop", Tone::Good),
            false => page.paint("it is not safe to stop yet; run the same command again to wait longer", Tone::Warn),
        });
    }
}

impl Report for ReplaceDiskReport {
    fn show(&self, page: &mut Page) {
        let ReplaceDiskReport { node, address, directory } = self;
        page.prose(format!("the node at {address} is {node} from now on, with directory {directory}"));
        let next = "it restarts, and gets what it lacks from the others: `starling cluster transfers --watch` shows the \
                    progress";
        page.next(next);
    }
}

#[cfg(test)]
pub mod tests {
    use crate::examples::status;
    use starling_admin::SilentNode;
    use starling_admin::declaration::{Surveyed as _, Viewer};
    use starling_admin::survey::Replies;
    use starling_proto::conditions::Protection;
    use starling_proto::control::{NodeStanding, NodeStatus};

    use super::*;
    use crate::output::explain::tests::names;
    use crate::report::tests::silent;

    pub fn hints() -> HintsReport {
        hints_of(vec![("n1".to_owned(), status(1, NodeStanding::Serving))], silent("n2"))
    }

    fn hints_of(answers: Vec<(String, NodeStatus)>, silent: Vec<SilentNode>) -> HintsReport {
        HintsReport::combine(Replies { answers, silent, names: names() }, Viewer::Asker)
    }

    pub fn info() -> InfoReport {
        info_of(status(1, NodeStanding::Excluded("an old copy".to_owned())))
    }

    fn info_of(status: NodeStatus) -> InfoReport {
        let answers = vec![(status.name.to_string(), status)];
        InfoReport::combine(Replies { answers, silent: Vec::new(), names: names() }, Viewer::Asker)
    }

    pub fn drained() -> DrainReport {
        drain(DrainStatus {
            drained: true,
            under_way: 0,
            hints: vec![UndeliveredHints { target: NodeId(5), count: 3, alive: false }],
        })
    }

    pub fn replaced() -> ReplaceDiskReport {
        let [node, address, directory] = ["n2", "127.0.0.1:7402", "000000000000000c"].map(str::to_owned);
        ReplaceDiskReport { node, address, directory }
    }

    #[test]
    fn a_replaced_disk_is_followed_by_a_rebuild() {
        let expected =
            "the node at 127.0.0.1:7402 is n2 from now on, with directory 000000000000000c\nnext: it restarts, ";
        assert!(replaced().text().starts_with(expected));
    }

    fn drain(drain: DrainStatus) -> DrainReport {
        DrainReport::new("n2", drain, &BTreeSet::new(), &names())
    }

    #[test]
    fn a_drained_node_says_whether_it_is_safe_to_stop_it() {
        let expected = "n2 coordinates no new requests\n\
                        3 hints for n5, which is down: they stay on the disk until it is back\n\
                        it is safe to stop\n";
        assert_eq!(drained().text(), expected);
        let busy = drain(DrainStatus { drained: true, under_way: 1, hints: Vec::new() });
        assert!(busy.text().contains("1 request still in flight\nit is not safe to stop yet"));
        let undone = drain(DrainStatus { drained: false, under_way: 0, hints: Vec::new() });
        assert_eq!(undone.text(), "n2 coordinates requests again\n");
    }

    #[test]
    fn hints_are_counted_by_node_and_target() {
        let expected = "\
node  target  hints
n1    n2      1,234
1,234 hints in total
n2: could not be reached
";
        assert_eq!(hints().text(), expected);
        let none = hints_of(Vec::new(), Vec::new());
        assert_eq!(none.text(), "no node holds hints\n");
    }

    #[test]
    fn an_open_node_beyond_loopback_is_flagged() {
        let text = info_of(protection::tests::status(1, Protection::Exposed, None)).text();
        assert!(text.contains(" exposed (no TLS, open to the network)\n"), "{text}");
        assert!(text.contains("\nwarning: listening beyond loopback without TLS"), "{text}");
    }

    #[test]
    fn a_node_shows_its_facts_and_counters() {
        let text = info().text();
        assert!(text.starts_with("n1\nstate       excluded: an old copy\naddress     127.0.0.1:7401\n"), "{text}");
        assert!(text.contains("disk        2.0 MiB, 5.0 GiB free\n") && text.ends_with("reads       7\n"), "{text}");
    }
}
