//! The CPU time and memory that the nodes and this process use during the measurement.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use starling_admin::network;
use starling_admin::probe::{STATUS_LIMIT, reason};
use starling_proto::control::ProcessUsage;

use crate::connect::admin::AdminSession;
use crate::output::Failure;
use crate::report::bench::{NodesUsage, cpu_us_per_operation};

/// Counters at one moment.
pub struct Usage {
    own_cpu: Duration,
    /// The usage of each member in a fixed order, or why it is unknown.
    nodes: Result<Vec<ProcessUsage>, String>,
}

impl Usage {
    pub async fn now(admin: &Result<AdminSession, Failure>) -> Usage {
        let own_cpu = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
        let nodes = match admin {
            Ok(admin) => ask_members(admin).await,
            Err(failure) => Err(failure.message.clone()),
        };
        Usage { own_cpu, nodes }
    }

    /// The CPU time of this process for each operation, in microseconds. None without operations.
    pub fn own_cpu_since(&self, before: &Usage, operations: u64) -> Option<f64> {
        cpu_us_per_operation(self.own_cpu.saturating_sub(before.own_cpu), operations)
    }

    /// What all nodes together have used. None if there were no operations.
    ///
    /// # Errors
    /// Returns why the usage is unknown.
    pub fn nodes_since(&self, before: &Usage, operations: u64) -> Result<Option<NodesUsage>, String> {
        let (before, after) = (before.nodes.as_ref()?, self.nodes.as_ref()?);
        let (mut cpu, mut switches) = (Duration::ZERO, 0);
        for (before, after) in before.iter().zip(after) {
            // A restart resets the counters.
            let used = after.cpu().checked_sub(before.cpu());
            cpu += used.ok_or("a node was restarted during the measurement")?;
            switches += after.context_switches().saturating_sub(before.context_switches());
        }
        let resident_bytes = after.iter().filter_map(|node| node.resident_bytes).max();
        Ok(NodesUsage::new(cpu, switches, resident_bytes, operations))
    }
}

async fn ask_members(admin: &AdminSession) -> Result<Vec<ProcessUsage>, String> {
    let members = admin.members().map_err(|failure| failure.message)?;
    let (answers, silent) = admin.ask_each(members, ask).await;
    match silent.first() {
        Some(first) => Err(format!("{}: {}", first.node, first.reason)),
        None => Ok(answers.into_iter().map(|(_, usage)| usage).collect()),
    }
}

async fn ask(address: &str) -> Result<ProcessUsage, String> {
    let asked = async { network::connect(address).await?.process_usage(STATUS_LIMIT).await };
    asked.await.map_err(reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(nodes: Result<Vec<(u64, u64)>, String>) -> Usage {
        let node = |(millis, switches)| ProcessUsage {
            user_cpu: Duration::from_millis(millis),
            voluntary_switches: switches,
            resident_bytes: Some(switches),
            ..ProcessUsage::default()
        };
        Usage { own_cpu: Duration::ZERO, nodes: nodes.map(|nodes| nodes.into_iter().map(node).collect()) }
    }

    #[test]
    fn the_usage_of_all_nodes_is_divided_by_the_operations() {
        let before = usage(Ok(vec![(100, 7), (200, 20)]));
        let after = usage(Ok(vec![(150, 17), (250, 50)]));
        let expected = NodesUsage {
            cpu_us_per_operation: 10_000.0,
            context_switches_per_operation: 4.0,
            resident_bytes: Some(50),
        };
        assert_eq!(after.nodes_since(&before, 10), Ok(Some(expected)));
        assert_eq!(after.nodes_since(&before, 0), Ok(None));
    }

    #[test]
    fn without_the_usage_of_every_node_none_is_reported() {
        let (before, silent) = (usage(Ok(vec![(100, 7)])), usage(Err("n1: is down".to_owned())));
        assert_eq!(silent.nodes_since(&before, 10), Err("n1: is down".to_owned()));
        let restarted = usage(Ok(vec![(1, 1)])).nodes_since(&before, 10);
        assert_eq!(restarted, Err("a node was restarted during the measurement".to_owned()));
    }
}
