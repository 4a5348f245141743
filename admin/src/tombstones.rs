//! Tombstones that cannot be removed yet, and what they wait for.

use serde::{Serialize, Serializer};
use serde_json::json;
use starling_core::tombstone_gc::Stage;
use starling_proto::control::{GcBlocker, GcRound, Tombstones};

use crate::names::Names;
use crate::units::{age, millis, plural};
use crate::{SilentNode, list};

pub struct TombstonesReport {
    /// The answers by name.
    pub nodes: Vec<(String, Tombstones)>,
    pub silent: Vec<SilentNode>,
    pub names: Names,
}

impl TombstonesReport {
    /// All rounds by partition, each with the node that leads it.
    pub fn rounds(&self) -> Vec<(&str, &GcRound)> {
        let rounds =
            self.nodes.iter().flat_map(|(node, answer)| answer.rounds.iter().map(|round| (node.as_str(), round)));
        let mut rounds: Vec<_> = rounds.collect();
        rounds.sort_by_key(|(_, round)| round.partition);
        rounds
    }

    pub fn describe(&self, round: &GcRound) -> String {
        let waits_for = round.waits_for.iter().map(|(node, reason)| match reason {
            Some(reason) => format!("{}, which {reason}", self.names.node(*node)),
            None => self.names.node(*node),
        });
        format!(
            "partition {}, {} ({}), for {}: {}",
            round.partition.0,
            plural(round.keys, "key"),
            stage_name(round.stage),
            age(round.since),
            waits_for.collect::<Vec<_>>().join("; ")
        )
    }
}

fn stage_name(stage: Stage) -> &'static str {
    match stage {
        Stage::Asking => "asking",
        Stage::Marking => "marking",
        Stage::Ending | Stage::Over => "ending",
    }
}

pub fn reason(held_up: &GcBlocker) -> String {
    match held_up {
        GcBlocker::RingChanges => "the ring is changing".to_owned(),
        GcBlocker::Leavers(names) => {
            let names: Vec<&str> = names.iter().map(|name| name.as_str()).collect();
            format!(
                "{} left and may hold copies yet: let it run until it has brought them home, or remove it if it is gone",
                names.join(", ")
            )
        }
        GcBlocker::Clock => {
            "its clock is ahead of its peers', or was set recently and not yet compared with theirs: expired values stay"
                .to_owned()
        }
        GcBlocker::Filling(partitions) => format!("it is rebuilding its data: {} left", plural(*partitions, "partition")),
    }
}

impl Serialize for TombstonesReport {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let node = |(node, answer): &(String, Tombstones)| {
            json!({
                "node": node,
                "pending": answer.pending,
                "more": answer.more,
                "due": answer.due,
                "oldest_ms": answer.oldest.map(millis),
                "reaped": answer.reaped,
                "held_up": answer.held_up.as_ref().map(reason),
            })
        };
        let round = |(leader, round): (&str, &GcRound)| {
            json!({
                "partition": round.partition.0,
                "led_by": leader,
                "stage": stage_name(round.stage),
                "keys": round.keys,
                "since_ms": millis(round.since),
                "waits_for": list(&round.waits_for, |(node, reason)| {
                    json!({ "node": self.names.node(*node), "reason": reason })
                }),
            })
        };
        json!({
            "pending": self.nodes.iter().map(|(_, answer)| answer.pending).sum::<u64>(),
            "due": self.nodes.iter().map(|(_, answer)| answer.due).sum::<u64>(),
            "nodes": list(&self.nodes, node),
            "rounds": list(self.rounds(), round),
            "silent": self.silent,
        })
        .serialize(serializer)
    }
}
