//! How nodes are protected.

use std::collections::BTreeMap;

use starling_proto::conditions::Protection;

use crate::output::{Page, Tone};

/// Takes the name and the protection of each node. Returns None if all nodes listen only on loopback, without TLS.
pub fn summary<'a>(nodes: impl IntoIterator<Item = (&'a str, &'a str)>) -> Option<String> {
    let mut groups: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (node, protection) in nodes {
        groups.entry(protection).or_default().push(node);
    }
    if groups.keys().all(|protection| *protection == Protection::Loopback.as_str()) {
        return None;
    }
    let describe = |(protection, nodes): (&&str, &Vec<&str>)| match groups.len() {
        1 => described(protection),
        _ => format!("{} on {}", described(protection), nodes.join(", ")),
    };
    Some(format!("protection: {}", groups.iter().map(describe).collect::<Vec<_>>().join("; ")))
}

/// The name of a protection level, followed by its meaning.
pub fn described(name: &str) -> String {
    let meaning = |protection| match protection {
        Protection::Loopback => "no TLS, only this machine",
        Protection::Exposed => "no TLS, open to the network",
        Protection::Prefer => "TLS or plain text",
        Protection::Require => "TLS and a login",
    };
    let known = Protection::ALL.into_iter().find(|protection| protection.as_str() == name);
    known.map_or_else(|| name.to_owned(), |protection| format!("{name} ({})", meaning(protection)))
}

pub fn show_warnings(warnings: &[String], page: &mut Page) {
    for warning in warnings {
        page.blank();
        page.labelled("warning:", Tone::Warn, warning);
    }
}

#[cfg(test)]
pub mod tests {
    use crate::examples;
    use starling_core::wall::WallTime;
    use starling_proto::conditions::SecurityConditions;
    use starling_proto::control::{NodeStanding, NodeStatus};

    use super::*;

    pub fn status(number: u64, protection: Protection, certificate_expires: Option<WallTime>) -> NodeStatus {
        let counters =
            SecurityConditions { protection, certificate_expires, ..SecurityConditions::default() }.counters();
        NodeStatus { counters, ..examples::status(number, NodeStanding::Serving) }
    }

    #[test]
    fn nodes_are_named_only_if_they_differ() {
        assert_eq!(summary([("n1", "loopback"), ("n2", "loopback")]), None);
        assert_eq!(summary([("n1", "require"), ("n2", "require")]).unwrap(), "protection: require (TLS and a login)");
        let mixed = summary([("n1", "require"), ("n2", "prefer"), ("n3", "require")]).unwrap();
        assert_eq!(mixed, "protection: prefer (TLS or plain text) on n2; require (TLS and a login) on n1, n3");
    }
}
