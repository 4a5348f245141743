//! The replicas of a key: where they are, and what each holds.

use starling_admin::locate::{ClockEntry, LocateReport, Replica};
use starling_admin::units::plural;
use starling_core::bucket_type::Values;

use crate::output::{Cell, Page, Report, Table, Tone};

fn holding(replica: &Replica, has_siblings: bool) -> Cell {
    match (replica.siblings, &replica.reason) {
        (Some(0), _) => Tone::Plain.cell("deleted or expired"),
        (Some(_), _) if !has_siblings => Tone::Good.cell("a value"),
        (Some(siblings), _) => Tone::Good.cell(plural(siblings, "sibling")),
        (None, Some(reason)) => Tone::Warn.cell(format!("? {reason}")),
        (None, None) => Tone::Faint.cell("nothing"),
    }
}

/// `n1/3fa2:7`: the node, the beginning of the history's id, and the number of writes. The clock of a strict key is a ballot.
fn clock(replica: &Replica, is_ballot: bool) -> Cell {
    let entry = |ClockEntry { node, directory, birth, counter }: &ClockEntry| {
        format!("{}/{}:{counter}", node.as_deref().unwrap_or(&directory[..4]), &birth[..4])
    };
    let clock = match replica.clock.first() {
        Some(ballot) if is_ballot => format!("{:x}", ballot.counter),
        Some(_) | None => replica.clock.iter().map(entry).collect::<Vec<_>>().join(" "),
    };
    if replica.behind == Some(true) { Tone::Warn.cell(format!("{clock} (behind)")) } else { clock.into() }
}

impl Report for LocateReport {
    fn show(&self, page: &mut Page) {
        let of_type = self.bucket.properties();
        let conflicts = match of_type.values {
            Values::Siblings => self.mode.replace('_', " "),
            Values::Merged(data_type) => format!("merged as a {}", data_type.as_str()),
            Values::Register | Values::Lock | Values::Item => "none, because a majority orders the writes".to_owned(),
        };
        page.facts(&[
            ("key", format!("{}/{}", self.bucket, self.key.line())),
            ("token", self.token.clone()),
            ("partition", format!("{} of {}", self.partition, self.partitions)),
            ("conflicts", conflicts),
        ]);
        page.blank();
        Table::of(&self.replicas)
            .left("node", |replica| Tone::Strong.cell(&replica.node))
            .left("zone", |replica| replica.zone.clone())
            .left("as", |replica| Tone::Faint.when(replica.role == "fallback").cell(replica.role))
            .left("is", |replica| match replica.alive {
                Some(true) => Tone::Good.cell("up"),
                Some(false) => Tone::Bad.cell("down"),
                None => Tone::Faint.cell("?"),
            })
            .left("holds", |replica| holding(replica, of_type.has_siblings()))
            .left(if of_type.uses_paxos() { "ballot" } else { "clock" }, |replica| clock(replica, of_type.uses_paxos()))
            .show(page);
    }
}

#[cfg(test)]
pub mod tests {
    use crate::examples::layout;
    use starling_admin::names::Names;
    use starling_core::clock::History;
    use starling_core::ids::{Birth, DirectoryId};
    use starling_core::name::ObjectKey;
    use starling_core::token::Token;
    use starling_proto::data::ReplicaView;
    use starling_proto::data::{Location, ReplicaContent};

    use super::*;

    pub fn report() -> LocateReport {
        let place = ObjectKey::new("carts".parse().unwrap(), "alice").unwrap();
        let history = History { directory: DirectoryId(11), birth: Birth(0x3fa2_0000_0000_0001) };
        let copy = |counter| ReplicaContent::Copy { clock: [(history, counter)].into_iter().collect(), siblings: 1 };
        let layout = layout();
        let preference = layout.preference_list(&place);
        let held = [copy(2), copy(1), ReplicaContent::Unknown("could not be reached".to_owned())];
        let views = preference.primaries().iter().zip(held).enumerate();
        let replicas =
            views.map(|(index, (node, holds))| ReplicaView { node: *node, alive: index < 2, holds }).collect();
        let mode = starling_core::object::SiblingMode::Keep;
        let location = Location { token: Token::of(&place), preference, mode, replicas };
        LocateReport::new(&place, &location, &layout, &Names::of_layout(&layout))
    }

    #[test]
    fn a_copy_that_is_behind_is_marked() {
        let text = report().text();
        assert!(text.starts_with("key        carts/alice\ntoken      78f0c2fdf9d1b2d8\npartition  3 of 8\n"), "{text}");
        assert!(text.contains("primary   up    1 sibling") && text.contains("n1/3fa2:2"), "{text}");
        assert!(text.contains("n1/3fa2:1 (behind)"), "{text}");
        assert!(text.contains("down  ? could not be reached"), "{text}");
        assert!(text.contains("fallback  ?     ? was not asked"), "{text}");
    }
}
