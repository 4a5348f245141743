//! What the points of one cluster hold together. `restore`, `verify` and the age of backups share this rule:
//!
//! Each partition of each bucket comes from the point with the latest state of that bucket. The rule serves several workers,
//! backups of single buckets, two backups that ran at once, and points that could not read a bucket.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use starling_admin::units::plural;
use starling_core::name::BucketName;
use starling_core::wall::WallTime;

use crate::error::utc;
use crate::manifest::{Manifest, NO_CLAIM, State, home_partition};
use crate::with_each_type;

/// A worker counts as stopped if another worker is this far ahead. `doctor` allows a backup the same age.
const MAX_WORKER_LAG: Duration = Duration::from_secs(2 * 24 * 60 * 60);

pub(crate) struct Coverage {
    /// The buckets that existed at their latest states.
    pub buckets: BTreeMap<BucketName, Shares>,
    /// The evidence that no other wanted bucket had keys.
    pub others: Vec<Shares>,
    /// The wanted tables that belong to other workers, with their home partitions.
    pub elsewhere: BTreeMap<BucketName, u16>,
}

/// Where the partitions of a bucket come from.
pub(crate) struct Shares {
    /// The latest state is first.
    pub shares: Vec<Share>,
    /// Whether each partition has a state.
    pub is_whole: bool,
    /// The partitions that no worker has tried to save.
    pub uncovered: BTreeSet<u16>,
    /// Whether the latest attempt for some partition has failed, or has held its claim back.
    pub is_behind: bool,
}

pub(crate) struct Share {
    /// An index into the points.
    pub point: usize,
    pub partitions: BTreeSet<u16>,
    pub state: State,
}

impl Coverage {
    /// `points` has at most one point of each generation. `names` is none for all buckets.
    pub fn of(points: &[Manifest], names: Option<&BTreeSet<BucketName>>, partitions: RangeInclusive<u16>) -> Coverage {
        let wanted: BTreeSet<BucketName> = match names {
            Some(names) => names.iter().flat_map(with_each_type).collect(),
            // The points are empty if all tables that the backup names were deleted. Use the names in the scope, to
            // show that those names have no data.
            None if points.iter().all(|point| point.names().next().is_none()) => {
                points.iter().flat_map(|point| point.scope.buckets.iter().flatten()).flat_map(with_each_type).collect()
            }
            None => points.iter().flat_map(Manifest::names).flat_map(with_each_type).collect(),
        };
        let (mut buckets, mut others, mut elsewhere) = (BTreeMap::new(), Vec::new(), BTreeMap::new());
        // Older releases could not list ordered buckets. That is a gap only if some point has found such a bucket.
        let named: BTreeSet<&BucketName> = points.iter().flat_map(Manifest::names).collect();
        for bucket in wanted.into_iter().filter(|bucket| !bucket.properties().has_ranges() || named.contains(bucket)) {
            let home = points.first().and_then(|point| home_partition(&bucket, point.scope.partition_count));
            let of = Shares::of(points, Some(&bucket), &home.map_or(partitions.clone(), |home| home..=home));
            let is_saved = of.shares.iter().any(|share| points[share.point].buckets.contains_key(&bucket));
            let exists = is_saved || (of.is_behind && points.iter().any(|point| point.behind.contains(&bucket)));
            if let Some(home) = home.filter(|home| !partitions.contains(home)) {
                elsewhere.extend(exists.then_some((bucket, home)));
            } else if exists {
                buckets.insert(bucket, Shares { is_whole: of.is_whole && is_saved, ..of });
            } else {
                others.push(of);
            }
        }
        if names.is_none() && points.iter().any(|point| point.scope.buckets.is_none()) {
            others.push(Shares::of(points, None, &partitions));
        }
        Coverage { buckets, others, elsewhere }
    }

    /// Whether the bucket existed, even if another worker restores it.
    pub fn has(&self, bucket: &BucketName) -> bool {
        self.buckets.contains_key(bucket) || self.elsewhere.contains_key(bucket)
    }

    /// The strict buckets and the tables.
    pub fn strict(&self) -> impl Iterator<Item = (&BucketName, &Shares)> {
        self.buckets.iter().filter(|(name, _)| name.properties().uses_paxos())
    }

    /// Takes the strict buckets and the tables from the coverage of earlier points. In the list of all points, those
    /// points begin at the index `first`. Returns the saved buckets that the earlier points lack.
    pub fn take_strict_from(&mut self, earlier: Coverage, first: usize) -> Vec<BucketName> {
        let is_later = |name: &BucketName| name.properties().uses_paxos() && !earlier.has(name);
        let later = self.buckets.extract_if(.., |name, of| of.is_whole && is_later(name)).map(|(name, _)| name);
        let later = later.chain(self.elsewhere.keys().filter(|table| is_later(table)).cloned()).collect();
        for (name, mut of) in earlier.buckets.into_iter().filter(|(name, _)| name.properties().uses_paxos()) {
            of.shares.iter_mut().for_each(|share| share.point += first);
            of.is_behind |= self.buckets.get(&name).is_some_and(|newest| newest.is_behind);
            self.buckets.insert(name, of);
        }
        self.elsewhere = earlier.elsewhere;
        later
    }

    pub fn all(&self) -> impl Iterator<Item = &Shares> {
        self.buckets.values().chain(&self.others)
    }

    pub fn complete_through(&self) -> WallTime {
        self.all().map(Shares::complete_through).min().unwrap_or(NO_CLAIM)
    }

    /// The first partition that no worker has tried to save, and the number of such partitions.
    pub fn uncovered(&self) -> Option<(u16, usize)> {
        self.all().find_map(|of| Some((*of.uncovered.first()?, of.uncovered.len())))
    }

    /// For people: why the points are no complete backup.
    pub fn gaps(&self) -> Vec<String> {
        let uncovered = self
            .uncovered()
            .map(|(first, count)| format!("no worker has saved {}, from {first} on", plural(count, "partition")));
        let behind = self.buckets.iter().filter(|(_, of)| of.is_behind);
        let behind = behind.map(|(bucket, of)| format!("the bucket {} {}", bucket.label(), of.describe()));
        let stopped = self.buckets.values().find_map(Shares::stopped_worker);
        uncovered.into_iter().chain(stopped).chain(behind).chain(self.unlisted()).collect()
    }

    /// For people: a remark if there may be buckets that the points do not name.
    pub fn unlisted(&self) -> Option<String> {
        let remark = "the backup could not list all buckets, so it may lack new buckets";
        self.others.iter().any(|of| of.is_behind).then(|| remark.to_owned())
    }
}

impl Shares {
    /// `None` means the buckets that no point names.
    fn of(points: &[Manifest], bucket: Option<&BucketName>, partitions: &RangeInclusive<u16>) -> Shares {
        let (shares, open) = assign(points, partitions, |point| point.state_of(bucket));
        let (attempts, uncovered) = assign(points, partitions, |point| {
            point.has_in_scope(bucket).then_some(State { closed: point.closed, complete_through: NO_CLAIM })
        });
        let is_behind = attempts.iter().any(|attempt| points[attempt.point].is_behind_in(bucket));
        Shares { shares, is_whole: open.is_empty(), uncovered, is_behind }
    }

    pub fn complete_through(&self) -> WallTime {
        self.shares.iter().map(|share| share.state.complete_through).min().filter(|_| self.is_whole).unwrap_or(NO_CLAIM)
    }

    /// When the oldest of the states was saved.
    pub fn oldest(&self) -> Option<WallTime> {
        self.shares.last().map(|share| share.state.closed)
    }

    /// The end of a sentence about the bucket.
    pub fn describe(&self) -> String {
        match (self.oldest().filter(|_| self.is_whole), self.complete_through()) {
            (None, _) => "could not be saved".to_owned(),
            (Some(saved), NO_CLAIM) => format!("was last saved at {}, and is not known to be complete", utc(saved)),
            (Some(saved), time) => format!("was last saved at {}, and is complete through {}", utc(saved), utc(time)),
        }
    }

    fn stopped_worker(&self) -> Option<String> {
        let (Share { partitions, state, .. }, newest) = (self.shares.last()?, self.shares.first()?);
        let (first, last) = (partitions.first()?, partitions.last()?);
        (state.closed.until(newest.state.closed) > MAX_WORKER_LAG)
            .then(|| format!("no worker has saved the partitions {first}-{last} since {}", utc(state.closed)))
    }
}

/// Gives each partition to the point with the latest state. Also returns the partitions that are left.
fn assign(
    points: &[Manifest],
    partitions: &RangeInclusive<u16>,
    state_of: impl Fn(&Manifest) -> Option<State>,
) -> (Vec<Share>, BTreeSet<u16>) {
    let mut states = Vec::from_iter(points.iter().enumerate().filter_map(|(at, point)| Some((at, state_of(point)?))));
    states.sort_by_key(|(_, state)| Reverse(state.closed));
    let (mut shares, mut open) = (Vec::new(), BTreeSet::from_iter(partitions.clone()));
    for (point, state) in states {
        let partitions: BTreeSet<u16> = open.extract_if(points[point].scope.partitions(), |_| true).collect();
        if !partitions.is_empty() {
            shares.push(Share { point, partitions, state });
        }
    }
    (shares, open)
}
