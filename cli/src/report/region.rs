//! The links to other regions, and their changes.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::regions::{LinkProblem, LinkState, LinkSummary, RegionsReport, describe_left_out};
use starling_admin::units::{age, count, plural, size};
use starling_core::region::LinkChange;

use crate::output::{Cell, Page, Report, Table, Tone};
use crate::report::show_silent;

#[derive(Debug, Serialize, JsonSchema)]
pub struct LinkReport {
    /// The name of the other region.
    pub region: String,
    /// What was done to the link.
    pub action: LinkAction,
}

#[derive(Debug, Clone, Copy, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LinkAction {
    Linked,
    Paused,
    Resumed,
    LimitSet,
    LimitRemoved,
    Unlinked,
}

impl From<LinkChange> for LinkAction {
    fn from(change: LinkChange) -> LinkAction {
        match change {
            LinkChange::Pause => LinkAction::Paused,
            LinkChange::Resume => LinkAction::Resumed,
            LinkChange::Limit(Some(_)) => LinkAction::LimitSet,
            LinkChange::Limit(None) => LinkAction::LimitRemoved,
        }
    }
}

impl Report for LinkReport {
    fn show(&self, page: &mut Page) {
        let region = &self.region;
        page.prose(match self.action {
            LinkAction::Linked => format!("linked {region}: data flows while both regions have the link"),
            LinkAction::Paused => format!("paused the link to {region}, in both directions"),
            LinkAction::Resumed => format!("resumed the link to {region}, unless {region} has paused it too"),
            LinkAction::LimitSet => format!("set the bandwidth limit of the link to {region}"),
            LinkAction::LimitRemoved => format!("removed the bandwidth limit of the link to {region}"),
            LinkAction::Unlinked => format!("unlinked {region}: unlink it in all other regions too"),
        });
    }
}

impl Report for RegionsReport {
    fn show(&self, page: &mut Page) {
        if self.links.is_empty() {
            page.prose(if self.silent.is_empty() { "no region is linked" } else { "no member has reported a link" });
        } else {
            show_links(&self.links, page);
            page.labelled("buckets:", Tone::Faint, self.buckets.join(", "));
            describe_left_out(&self.left_out).into_iter().for_each(|text| page.labelled("left out:", Tone::Warn, text));
            self.different_settings.iter().for_each(|text| page.labelled("settings:", Tone::Warn, text));
        }
        self.links.iter().for_each(|link| show_remarks(link, page));
        show_silent(&self.silent, page);
    }
}

fn show_links(links: &[LinkSummary], page: &mut Page) {
    Table::of(links)
        .left("region", |link| Tone::Strong.cell(&link.region))
        .left("state", state)
        .right("unshipped", |link| count(link.unshipped))
        .right("lag", |link| age(Duration::from_millis(link.lag_ms)))
        .right("round trip", |link| link.round_trip_ms.map(|ms| format!("{ms} ms")))
        .right("sent", |link| size(link.sent_bytes))
        .right("limit", |link| link.max_bytes_a_second.map(|rate| format!("{}/s", size(rate))).unwrap_or_default())
        .left("addresses", |link| link.addresses.join(", "))
        .show(page);
}

fn state(link: &LinkSummary) -> Cell {
    match link.state {
        LinkState::Up if link.filling.is_some() => Tone::Warn.cell("up, filling"),
        LinkState::Up if link.drained => Tone::Good.cell("up, drained"),
        LinkState::Up => Tone::Good.cell(link.state.word()),
        LinkState::Degraded | LinkState::Paused | LinkState::PausedRemotely => Tone::Warn.cell(link.state.word()),
        LinkState::Down => Tone::Bad.cell(link.state.word()),
    }
}

fn show_remarks(link: &LinkSummary, page: &mut Page) {
    let label = format!("{}:", link.region);
    for LinkProblem { nodes, reason } in &link.problems {
        page.labelled(&label, Tone::Bad, format!("{} cannot ship: {reason}", nodes.join(", ")));
    }
    link.mismatches.iter().for_each(|mismatch| page.labelled(&label, Tone::Bad, mismatch));
    if let Some(reason) = &link.set_aside_because {
        page.labelled(&label, Tone::Bad, format!("{} set aside: {reason}", plural(link.set_aside, "key")));
    }
    if let Some(fill) = &link.filling {
        page.labelled(&label, Tone::Warn, format!("{}; this region refuses these buckets meanwhile", fill.describe()));
    }
    for name in &link.handing_off {
        let advice = format!("let it run, or use `starling cluster remove {name}` if its data is lost");
        page.labelled(&label, Tone::Warn, format!("{name} has left and may still hold writes: {advice}"));
    }
    if link.uncompared > 0 {
        page.labelled(
            &label,
            Tone::Warn,
            format!("{} left, which may find more to ship", plural(link.uncompared, "comparison")),
        );
    }
    // The writes of a coordinator that is down appear only in this count.
    if link.unconfirmed > 0 {
        page.labelled(
            &label,
            Tone::Faint,
            format!(
                "replicas have yet to confirm the arrival of {}, counted once for each replica",
                plural(link.unconfirmed, "change")
            ),
        );
    }
}

#[cfg(test)]
pub mod tests {
    use starling_core::region::LinkGaps;

    use super::*;
    use crate::examples::regions;
    use crate::report::tests::silent;

    pub fn status() -> RegionsReport {
        let behind = regions(|link| {
            (link.unshipped, link.lag, link.uncompared) = (1234, Duration::from_secs(75), 2);
            link.problem = Some("timed out".to_owned());
        });
        let filling = regions(|part| (part.link.filling, part.filled) = (["carts".parse().unwrap()].into(), Some(3)));
        RegionsReport::new(&[("n1".to_owned(), filling), ("n2".to_owned(), behind)], silent("n3"), LinkGaps::default())
    }

    pub fn linked() -> LinkReport {
        LinkReport { region: "us".to_owned(), action: LinkAction::Linked }
    }

    #[test]
    fn the_status_shows_what_is_at_risk_and_why() {
        let expected = "\
region  state     unshipped     lag  round trip     sent  addresses
us      degraded      1,234  1m 15s       80 ms  2.0 MiB  us1.example.com:7401
buckets: carts*
us: n2 cannot ship: timed out
us: filling carts (3 of 8 partitions); this region refuses these buckets meanwhile
us: 2 comparisons left, which may find more to ship
n3: could not be reached
";
        assert_eq!(status().text(), expected);
    }
}
