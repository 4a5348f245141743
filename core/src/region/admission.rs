//! Whether a link would damage data.
//!
//! Regions forward each other's writes. So a new link, or a new bucket, joins the data of all regions that this region has
//! linked, even if this region is empty. Two kinds of data must stay apart:
//!
//! - **Copies and their originals.** A restore or an import makes new writes. They would double counters, and replace newer
//!   last-write-wins values.
//! - **An unlinked region and the regions that have continued without it.** These regions have removed tombstones. Even a
//!   region without keys may be empty only because all its keys were deleted.

use std::collections::{BTreeMap, BTreeSet};

use super::{Inventory, LinkError, Profile};
use crate::ids::ClusterId;
use crate::name::{BucketName, RegionName};

/// The buckets that this region lacks, by the origin of a region that has them.
pub type Fills = BTreeMap<ClusterId, BTreeSet<BucketName>>;

/// What the regions hold of the buckets that are linked after a request.
#[derive(Debug, Clone)]
pub struct LinkCheck {
    pub own: Inventory,
    /// The region that the request names.
    pub other: Inventory,
    /// The further regions that this region has linked.
    pub neighbours: Vec<Inventory>,
    /// The neighbours that have not answered.
    pub silent: Vec<RegionName>,
    pub adds_buckets: bool,
}

impl LinkCheck {
    /// Whether the request changes only the addresses or the limit of a working link. The neighbours do not matter then.
    pub fn is_update(&self) -> bool {
        !self.adds_buckets && are_linked(&self.own, &self.other)
    }

    /// Decides whether this region may link the other region.
    ///
    /// # Errors
    /// [`LinkError`] if the link would or could damage data.
    pub fn admit(&self) -> Result<Fills, LinkError> {
        let (own, other) = (&self.own, &self.other);
        if origin(own) == origin(other) {
            return Err(LinkError::Itself);
        }
        own.profile.conflict_with(&other.profile).map_or(Ok(()), Err)?;
        let is_in_mesh = self.mesh_of(own, None).contains_key(&origin(other));
        if !is_in_mesh && self.pairs_apart(None).any(|(one, another)| self.has_outdated(one, another)) {
            return Err(LinkError::Outdated);
        }
        // A region that has added the bucket earlier makes no further check of its own neighbours.
        let is_incomplete = self.regions().any(|region| are_linked(own, region) && self.has_unknown_neighbour(region));
        if self.adds_buckets && is_incomplete {
            return Err(self.silent.first().cloned().map_or(LinkError::IncompleteMesh, LinkError::Silent));
        }
        let used: BTreeSet<&BucketName> = self.regions().flat_map(|region| &region.used).collect();
        let mut affected = used.into_iter().filter(|bucket| self.is_joined(bucket) || self.is_added(bucket));
        affected.try_for_each(|bucket| self.check_bucket(bucket))?;
        let brings_keys = self.adds_buckets || other.used.iter().any(|bucket| self.is_joined(bucket));
        if let Some(region) = self.silent.first().filter(|_| brings_keys) {
            return Err(LinkError::Silent(region.clone()));
        }
        let fills = self.regions().map(|source| {
            let lacking = source.used.difference(&own.used).filter(|bucket| self.is_new_source(source, bucket));
            (origin(source), lacking.cloned().collect::<BTreeSet<_>>())
        });
        Ok(fills.filter(|(_, buckets)| !buckets.is_empty()).collect())
    }

    /// Finds a bucket that has keys here, and would get further keys from another region.
    ///
    /// A fill cannot protect the readers of such a bucket. Both regions would refuse the bucket and wait for each
    /// other, although clients may be using it.
    pub fn merged_bucket(&self) -> Option<&BucketName> {
        let mut sources = self.regions().filter(|source| origin(source) != origin(&self.own));
        sources.find_map(|source| {
            source.used.intersection(&self.own.used).find(|bucket| self.is_new_source(source, bucket))
        })
    }

    /// The buckets in which this region will hold copies.
    pub fn copied(&self) -> BTreeSet<BucketName> {
        self.regions().flat_map(|region| &region.restored & &region.used).collect()
    }

    /// Whether this region gets the keys that `source` has in `bucket` only because of the request.
    fn is_new_source(&self, source: &Inventory, bucket: &BucketName) -> bool {
        self.is_added(bucket) || (origin(source) == origin(&self.other) && self.is_joined(bucket))
    }

    /// Whether this region has not linked the bucket before.
    fn is_added(&self, bucket: &BucketName) -> bool {
        !self.own.profile.buckets.include(bucket)
    }

    /// Whether the bucket does not reach the other region yet. A region between these two forwards only the buckets
    /// that it has linked itself.
    fn is_joined(&self, bucket: &BucketName) -> bool {
        !are_linked(&self.own, &self.other) && !self.mesh_of(&self.own, Some(bucket)).contains_key(&origin(&self.other))
    }

    fn check_bucket(&self, bucket: &BucketName) -> Result<(), LinkError> {
        let is_marked = |region: &&Inventory| region.restored.contains(bucket);
        for (holder, another) in self.pairs_apart(Some(bucket)).filter(|(holder, _)| holder.used.contains(bucket)) {
            if another.profile.former.contains(&origin(holder)) {
                return Err(LinkError::Outdated);
            }
            if !self.mesh_of(holder, Some(bucket)).values().any(is_marked) {
                continue;
            }
            if another.used.contains(bucket) {
                return Err(LinkError::Restored(bucket.clone()));
            }
            if origin(another) == origin(&self.own) || !self.has_unknown_neighbour(another) {
                continue;
            }
            // Each region checks its own neighbours, but only against the keys that this region already has.
            if !self.own.used.contains(bucket) {
                return Err(LinkError::Unfilled(bucket.clone()));
            }
            // A check that had seen the copies would have marked the bucket.
            let Profile { regions, buckets, .. } = &another.profile;
            if regions.contains(&origin(&self.own)) && buckets.include(bucket) && !is_marked(&another) {
                return Err(LinkError::Unchecked(bucket.clone()));
            }
        }
        Ok(())
    }

    fn has_unknown_neighbour(&self, region: &Inventory) -> bool {
        region.profile.regions.iter().any(|linked| self.find(*linked).is_none())
    }

    /// Whether `another` could bring values that `one` has deleted since an unlink.
    fn has_outdated(&self, one: &Inventory, another: &Inventory) -> bool {
        let has_keys = |region: &Inventory| !region.used.is_empty();
        one.profile.former.iter().any(|unlinked| {
            if another.profile.regions.contains(unlinked) {
                has_keys(another) || self.find(*unlinked).is_none_or(has_keys)
            } else {
                has_keys(another) && another.profile.former.contains(unlinked)
            }
        })
    }

    /// The pairs of regions that do not replicate with each other yet, in both orders.
    fn pairs_apart(&self, bucket: Option<&BucketName>) -> impl Iterator<Item = (&Inventory, &Inventory)> {
        self.regions().flat_map(move |one| {
            let mesh = self.mesh_of(one, bucket);
            self.regions()
                .filter(move |another| !mesh.contains_key(&origin(another)))
                .map(move |another| (one, another))
        })
    }

    /// The regions that replicate `bucket`, or anything, with `start`: directly or through other regions.
    fn mesh_of<'a>(&'a self, start: &'a Inventory, bucket: Option<&BucketName>) -> BTreeMap<ClusterId, &'a Inventory> {
        let shares = |region: &Inventory| bucket.is_none_or(|bucket| region.profile.buckets.include(bucket));
        let (mut mesh, mut open) = (BTreeMap::new(), vec![start]);
        while let Some(region) = open.pop() {
            if mesh.insert(origin(region), region).is_none() && shares(region) {
                open.extend(self.regions().filter(|next| shares(next) && are_linked(region, next)));
            }
        }
        mesh
    }

    fn find(&self, wanted: ClusterId) -> Option<&Inventory> {
        self.regions().find(|region| origin(region) == wanted)
    }

    /// Leaves out a neighbour that has unlinked this region. That neighbour makes its own check before it links again.
    fn regions(&self) -> impl Iterator<Item = &Inventory> {
        let neighbours = self.neighbours.iter().filter(|region| !region.profile.former.contains(&origin(&self.own)));
        [&self.own, &self.other].into_iter().chain(neighbours)
    }
}

fn origin(region: &Inventory) -> ClusterId {
    region.profile.id.origin
}

fn are_linked(one: &Inventory, another: &Inventory) -> bool {
    one.profile.regions.contains(&origin(another)) && another.profile.regions.contains(&origin(one))
}
