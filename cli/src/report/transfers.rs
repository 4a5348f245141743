//! The data that moves after a change of the ring.

use starling_admin::ring_change::{MovingNode, RingChange, bytes_a_second, time_left};
use starling_admin::transfers::TransfersReport;
use starling_admin::units::{age, count, size};
use starling_core::ring::Phase;
use starling_proto::control::CopyProgress;

use crate::output::{Page, Report, Table, Tone};

fn heading(change: &RingChange) -> String {
    let (read, newest) = (change.transition.read, change.transition.newest);
    match change.transition.phase {
        Phase::Dual => {
            format!(
                "layout {read} → {newest}, dual: the new primaries copy data; writes go to both layouts, reads to {read}"
            )
        }
        Phase::Switch => format!(
            "layout {newest}, switch: reads use it; writes go to the old layout too until every node knows the new one"
        ),
        Phase::Settled => format!("layout {read} is settled"),
    }
}

fn show_stalled(change: &RingChange, node: &MovingNode, page: &mut Page) {
    let Some(moves) = &node.moves else { return };
    let copying = moves.transfers.copying.as_ref().map(|copying| ("copy", &copying.stalled));
    for (what, stalled) in copying.into_iter().chain([("recover data", &moves.rebuild.stalled)]) {
        for (source, reason) in stalled {
            let text = format!("{} cannot {what} from {}: it {reason}", node.name, change.names.node(*source));
            page.labelled("stalled:", Tone::Bad, text);
        }
    }
}

impl Report for TransfersReport {
    fn show(&self, page: &mut Page) {
        let change = &self.change;
        page.prose(heading(change));
        change.repairs.iter().for_each(|repair| page.prose(repair.describe()));
        if change.nodes.is_empty() {
            if change.repairs.is_empty() {
                page.line("no data moves");
            }
            return;
        }
        page.blank();
        let copying =
            |show: fn(&CopyProgress) -> Option<String>| move |node: &MovingNode| node.copying().and_then(show);
        Table::of(&change.nodes)
            .left("node", |node| Tone::Strong.cell(&node.name))
            .right("copied", copying(|copying| Some(format!("{} of {}", copying.done, copying.all))))
            .right("keys", copying(|copying| Some(count(copying.keys))))
            .right("bytes", copying(|copying| Some(size(copying.bytes))))
            .right("per second", copying(|copying| Some(size(bytes_a_second(copying)))))
            .right("time left", copying(|copying| time_left(copying).map(age)))
            .right("held", |node| node.held().map(count))
            .left("", |node| Tone::Warn.when(node.waited_for.is_some()).cell(node.remark()))
            .show(page);
        change.nodes.iter().for_each(|node| show_stalled(change, node, page));
        let held: u64 = change.nodes.iter().filter_map(MovingNode::held).sum();
        if held > 0 {
            page.blank();
            page.prose(format!(
                "at least {} copies are held for other nodes: handoff delivers and drops them",
                count(held)
            ));
        }
    }
}

#[cfg(test)]
pub mod tests {
    use starling_admin::declaration::{Surveyed as _, Viewer};
    use starling_proto::control::NodeStanding;
    use starling_proto::repairs::{RepairBacklog, RepairJob};

    use super::*;
    use crate::examples::{holding, moves, transition};

    pub fn report() -> TransfersReport {
        TransfersReport::combine(crate::examples::dual(), Viewer::Asker)
    }

    #[test]
    fn a_repair_counts_as_moving_data() {
        let mut node = moves(1, NodeStanding::Serving, holding(0));
        node.1.as_mut().unwrap().status.counters.extend(RepairBacklog::new(500, 50.0).counters(RepairJob::AntiEntropy));
        let change = RingChange::new(transition(Phase::Settled, &[]), &[node], Default::default());
        let expected = "layout 2 is settled\nanti-entropy has 500 keys to copy, 50 per second: about 10s left\n";
        assert_eq!(TransfersReport::combine(change, Viewer::Asker).text(), expected);
    }

    #[test]
    fn a_ring_change_shows_its_progress_and_what_it_waits_for() {
        let expected = "\
layout 1 → 2, dual: the new primaries copy data; writes go to both layouts, reads to 1

node     copied    keys     bytes  per second  time left  held
n1            -       -         -           -          -     7
n2            -       -         -           -          -     -  does not answer
n4    30 of 120  12,345  20.0 MiB     2.0 MiB        45s     0  is copying
n5            -       -         -           -          -     0  recovers its data, partitions left: 8
stalled: n4 cannot copy from n2: it could not be reached
stalled: n5 cannot recover data from n2: it could not be reached

at least 7 copies are held for other nodes: handoff delivers and drops them
";
        assert_eq!(report().text(), expected);
    }
}
