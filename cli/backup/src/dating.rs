//! Corrects the times of points that were dated by a fast clock. Such a point would hide all later backups from a restore.
//!
//! Points are dated by the cluster's clock. Only a manifest without `has_cluster_time` has the time of some other machine. Two
//! witnesses can show that its time is too late:
//!
//! - The store knows when the manifest was written.
//! - A later backup has found the point in the cluster's future, and has left an empty file whose name says so. Unlike the
//!   store's times, that file survives a copy of the target.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use starling_core::wall::WallTime;

use crate::manifest::PointName;

/// Two clocks agree if they differ by no more than this.
pub(crate) const CLOCK_TOLERANCE: Duration = Duration::from_secs(60);

/// For some wrong closing times of a generation, a time by which the point was really closed.
pub(crate) type Corrections = BTreeMap<WallTime, WallTime>;

/// The name of the file which says that the point with the time `wrong` existed at `seen`.
pub(crate) fn correction_file(generation: &str, wrong: WallTime, seen: WallTime) -> String {
    format!("{generation}/{}-{}.redated", wrong.0, seen.0)
}

pub(crate) fn parse_correction(file: &str) -> Option<(WallTime, WallTime)> {
    let (wrong, seen) = file.strip_suffix(".redated")?.split_once('/')?.1.split_once('-')?;
    Some((WallTime(wrong.parse().ok()?), WallTime(seen.parse().ok()?)))
}

/// The correction for a manifest that the store has received long before its closing time.
pub(crate) fn correction_by_store(closed: WallTime, stored: WallTime) -> Option<(WallTime, WallTime)> {
    // Some stores drop the fractions of a second.
    let latest = if stored.0.is_multiple_of(1000) { stored.after(Duration::from_millis(999)) } else { stored };
    (stored.until(closed) > CLOCK_TOLERANCE).then_some((closed, latest))
}

/// The points with their corrected times. No point was closed after its successor, so the points keep their order.
pub(crate) fn corrected(points: BTreeSet<PointName>, witnesses: [&Corrections; 2]) -> BTreeSet<PointName> {
    let mut latest = WallTime(u64::MAX);
    let correct = |point: PointName| {
        let seen = witnesses.iter().filter_map(|witness| witness.get(&point.closed).copied());
        latest = seen.fold(latest.min(point.closed), WallTime::min);
        PointName { closed: latest, ..point }
    };
    points.into_iter().rev().map(correct).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_correction_moves_the_earlier_points_of_the_fast_clock_too() {
        let file = "g/901-20.redated";
        assert_eq!(correction_file("g", WallTime(901), WallTime(20)), file);
        let points = ["g/0-10-a.json", "g/1-900-a.json", "g/2-901-a.json", "g/3-950-a.json"];
        let points = points.into_iter().filter_map(PointName::parse).collect();
        let points = corrected(points, [&Corrections::from_iter(parse_correction(file)), &Corrections::new()]);
        let times = Vec::from_iter(points.iter().map(|point| (point.sequence, point.closed.0)));
        assert_eq!(times, [(0, 10), (1, 20), (2, 20), (3, 950)]);
    }
}
