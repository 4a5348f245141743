//! How much each service may send per node and second, in any phase. A bound grows with the cluster only if the service's
//! job involves every member.

use super::traffic::{CONNECT, GOSSIP, Rates, SCAN_PING};

pub struct Service {
    pub name: &'static str,
    kinds: &'static [&'static str],
    /// Messages of the mean node.
    mean: Bound,
    /// Messages of the busiest node.
    busiest: Bound,
    /// Bytes of the busiest node.
    bytes: Bound,
}

struct Bound {
    fixed: usize,
    per_member: usize,
}

/// The last service also has all kinds that are not listed, so a new kind of call is bounded too.
pub const SERVICES: [Service; 11] = [
    // Each digest lists all nodes.
    Service { name: "gossip", kinds: &[GOSSIP], mean: fixed(60), busiest: fixed(80), bytes: linear(10_000, 2_000) },
    // Each connection is checked once a second, and each peer is a witness (R34).
    Service {
        name: "heartbeats",
        kinds: &["clock", "exchange_watermarks"],
        mean: linear(0, 6),
        busiest: linear(10, 7),
        bytes: linear(1_000, 400),
    },
    // Each page pings each member once (R56). The busiest node serves up to three pages a second.
    Service {
        name: "pings of scans",
        kinds: &[SCAN_PING],
        mean: linear(5, 1),
        busiest: linear(10, 3),
        bytes: linear(1_000, 100),
    },
    // A node that starts connects to each member, and fetches its settings.
    Service {
        name: "connections",
        kinds: &[CONNECT, "control.settings"],
        mean: linear(5, 2),
        busiest: linear(30, 6),
        bytes: linear(1_000, 180),
    },
    // The proposer sends the layout to each member. Those bytes are quadratic, and fit this bound at the simulated sizes.
    Service {
        name: "ring",
        kinds: &["prepare", "accept", "progress", "control.log", "control.cluster", "control.stage", "client.layout"],
        mean: fixed(20),
        busiest: linear(30, 3),
        bytes: linear(0, 4_000),
    },
    // Each member has to agree to each tombstone (R11), and the deletes grow with the cluster.
    Service {
        name: "tombstone GC",
        kinds: &["gc_step", "gc_fences", "abandon_round"],
        mean: linear(20, 1),
        busiest: linear(80, 4),
        bytes: linear(10_000, 600),
    },
    // A round calls each member (R17), and rounds are rarer in a larger cluster.
    Service {
        name: "feed logs",
        kinds: &["log_end", "read_log", "await_log", "check_watermark"],
        mean: fixed(200),
        busiest: fixed(2_500),
        bytes: fixed(120_000),
    },
    // One node scans the bucket, and reads the changes of the whole cluster.
    Service {
        name: "feed events",
        kinds: &["client.feed", "list", "read_many"],
        mean: fixed(30),
        busiest: linear(50, 7),
        bytes: linear(10_000, 1_000),
    },
    Service {
        name: "repair",
        kinds: &["compare", "fetch", "offer", "pull"],
        mean: fixed(25),
        busiest: fixed(80),
        bytes: fixed(6_000),
    },
    // The same clients use the same strict keys at every size.
    Service {
        name: "strict keys",
        kinds: &["strict_read", "strict_accept", "strict_propose"],
        mean: fixed(30),
        busiest: fixed(60),
        bytes: fixed(30_000),
    },
    // The busiest node also repairs keys for the feed.
    Service { name: "requests", kinds: &[], mean: fixed(45), busiest: linear(100, 3), bytes: linear(12_000, 150) },
];

impl Service {
    pub fn includes(&self, kind: &str) -> bool {
        let is_listed = SERVICES.iter().any(|service| service.kinds.contains(&kind));
        if is_listed { self.kinds.contains(&kind) } else { self.kinds.is_empty() }
    }

    /// Describes each bound that these rates exceed.
    pub fn excesses(&self, rates: &Rates, members: usize) -> Vec<String> {
        let measures = [
            ("messages/s of the mean node", rates.messages.mean, &self.mean),
            ("messages/s of the busiest node", rates.messages.busiest, &self.busiest),
            ("bytes/s of the busiest node", rates.bytes.busiest, &self.bytes),
        ];
        let excesses = measures.into_iter().filter_map(|(what, rate, Bound { fixed, per_member })| {
            let is_exceeded = rate > (fixed + per_member * members) as f64;
            is_exceeded.then(|| format!("{}: {rate:.0} {what} exceed {fixed} + {per_member} per member", self.name))
        });
        excesses.collect()
    }
}

const fn fixed(fixed: usize) -> Bound {
    linear(fixed, 0)
}

const fn linear(fixed: usize, per_member: usize) -> Bound {
    Bound { fixed, per_member }
}
