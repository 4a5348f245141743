//! The ring: which member holds which part of it.

use std::collections::BTreeSet;

use starling_admin::ring::{RingBucket, RingMember, RingReport, RingSummary};
use starling_admin::units::{percent, plural};

use crate::output::{Page, Report, Table, Tone};

/// Half the height of the drawing in lines. Letters are twice as high as wide, so the drawing fills 47 columns.
const RADIUS: f64 = 11.6;
/// Lines between the circles of two replicas.
const THICKNESS: f64 = 1.7;
/// Length of the bar for the largest share.
const BAR: usize = 24;
const SYMBOLS: &[u8] = b"123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";

fn show_drawing(RingReport { summary, ring }: &RingReport, page: &mut Page) {
    let circles = ring.iter().map(Vec::len).max().unwrap_or(0);
    page.prose(match circles {
        0 | 1 => "The circle shows the only primary of each partition, clockwise from the top.".to_owned(),
        _ => format!(
            "The {circles} circles show the primaries of each partition, clockwise from the top;\n\
             the first choice is on the outermost."
        ),
    });
    page.blank();
    let half = RADIUS as i32;
    for row in -half..=half {
        let symbol = |column| {
            let primary = position(row, column).and_then(|position| member_at(ring, position));
            let index = primary.and_then(|name| summary.members.iter().position(|member| member.node == *name));
            index.map_or(" ".to_owned(), |index| page.paint(&symbol(index), Tone::Node(index)))
        };
        let line: String = (-2 * half..=2 * half).map(symbol).collect();
        page.line(format!("  {}", line.trim_end()));
    }
}

impl Report for RingReport {
    fn show(&self, page: &mut Page) {
        show_heading(&self.summary, page);
        show_drawing(self, page);
        show_members(&self.summary, page);
    }
}

impl Report for RingSummary {
    fn show(&self, page: &mut Page) {
        show_heading(self, page);
        show_members(self, page);
    }
}

fn show_heading(ring: &RingSummary, page: &mut Page) {
    let zones: BTreeSet<&str> = ring.members.iter().map(|member| member.zone.as_str()).collect();
    page.line(format!("cluster {}, layout {}", ring.cluster, ring.version));
    page.line(format!(
        "{} in {}, {}, {}",
        plural(ring.members.len(), "member"),
        plural(zones.len(), "zone"),
        plural(ring.partitions, "partition"),
        plural(ring.replicas, "replica"),
    ));
    for RingBucket { bucket, replicas, mode } in &ring.buckets {
        page.line(format!("bucket {bucket}: {}, {}", plural(*replicas, "replica"), mode.replace('_', " ")));
    }
}

fn show_members(ring: &RingSummary, page: &mut Page) {
    page.blank();
    let most = ring.members.iter().map(|member| member.held).max().unwrap_or(1).max(1);
    let bar = |held: u32| "█".repeat((held as usize * BAR).div_ceil(most as usize));
    let is_weighted = ring.members.iter().any(|member| member.weight != 1);
    let members: Vec<(usize, &RingMember)> = ring.members.iter().enumerate().collect();
    Table::of(&members)
        .left("", |(index, _)| Tone::Node(*index).cell(symbol(*index)))
        .left("node", |(_, member)| Tone::Strong.cell(&member.node))
        .left("zone", |(_, member)| member.zone.clone())
        .right("share", |(_, member)| percent(member.share))
        .left("", |(index, member)| Tone::Node(*index).cell(bar(member.held)))
        .right("first", |(_, member)| member.first.to_string())
        .right("held", |(_, member)| member.held.to_string())
        .right("weight", |(_, member)| if is_weighted { member.weight.to_string() } else { String::new() })
        .show(page);
    for zone in &ring.small_zones {
        page.blank();
        page.prose(zone.describe());
    }
}

fn symbol(index: usize) -> String {
    SYMBOLS.get(index).map_or("#".to_owned(), |symbol| char::from(*symbol).to_string())
}

/// For a cell of the drawing: its circle (0 is the outermost), and its angle from the top as a fraction of a full turn.
fn position(row: i32, column: i32) -> Option<(usize, f64)> {
    let (x, y) = (f64::from(column) / 2.0, f64::from(-row));
    let inward = RADIUS - x.hypot(y);
    if inward < 0.0 {
        return None;
    }
    let turn = x.atan2(y) / std::f64::consts::TAU;
    Some(((inward / THICKNESS) as usize, turn.rem_euclid(1.0)))
}

fn member_at(ring: &[Vec<String>], (circle, turn): (usize, f64)) -> Option<&String> {
    let partition = ((turn * ring.len() as f64) as usize).min(ring.len().saturating_sub(1));
    ring.get(partition)?.get(circle)
}

#[cfg(test)]
mod tests {
    use crate::examples::layout;

    use super::*;
    use crate::output::Terminal;

    #[test]
    fn the_drawing_is_legible_without_colour_and_fits_a_terminal() {
        let text = RingReport::new(&layout()).text();
        let heading = "cluster 00000000000000c1, layout 1\n5 members in 3 zones, 8 partitions, 3 replicas\n";
        assert!(text.starts_with(heading), "{text}");
        let (drawing, _) = text.split_once("n3 is the only member").unwrap();
        let longest = drawing.lines().map(|line| line.chars().count()).max();
        assert!(longest <= Some(80), "{longest:?}\n{text}");
        assert!(text.lines().count() < 40, "{text}");
        for symbol in ["1", "2", "3", "4", "5"] {
            assert!(text.lines().skip(5).take(20).any(|line| line.contains(symbol)), "no {symbol} in\n{text}");
        }
    }

    #[test]
    fn every_member_has_its_row_and_the_largest_share_a_reason() {
        let text = RingSummary::new(&layout()).text();
        assert!(text.contains("3  n3    z3    33.3%  ████████████████████████      3     8"), "{text}");
        assert!(text.contains("\nn3 is the only member in zone z3 and gets a copy of every key"), "{text}");
    }

    #[test]
    fn colour_changes_no_letter() {
        let report = RingReport::new(&layout());
        let drawing = |terminal| {
            let mut page = Page::new(terminal);
            show_drawing(&report, &mut page);
            page.into_text()
        };
        let coloured = drawing(Terminal::coloured(80));
        let (start, painted) = coloured.split_once('\u{1b}').unwrap();
        let letters: String = painted.split('\u{1b}').map(|part| part.split_once('m').unwrap().1).collect();
        assert_eq!(format!("{start}{letters}"), drawing(Terminal::plain()));
    }

    #[test]
    fn the_top_is_the_beginning_and_right_is_a_quarter() {
        assert_eq!(position(-11, 0), Some((0, 0.0)));
        assert_eq!(position(0, 23), Some((0, 0.25)));
        assert_eq!(position(-11, 23), None);
    }
}
