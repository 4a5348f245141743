//! The links of one region. They change by an entry of the layout log, so a new link ends all GC rounds that began
//! before the link.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Fills, Mismatch};
use crate::access::BucketPattern;
use crate::ids::ClusterId;
use crate::name::{BucketName, RegionName};
use crate::ring::{Epoch, Ring};

/// The most regions in a mesh, including this region.
pub const MAX_REGIONS: usize = 5;
pub const MAX_PATTERNS: usize = 64;
/// The most addresses of one link.
pub const MAX_ADDRESSES: usize = 16;
/// The lowest bandwidth limit, in bytes per second.
pub const MIN_RATE: u64 = 64 << 10;
const MAX_ADDRESS_BYTES: usize = 260;

/// The identity of a region. A name cannot identify a region, because each region chooses the names of its links.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionId {
    /// Never changes ([`Ring::origin`]).
    pub origin: ClusterId,
    /// Changes with a forced removal. The removed members keep the old id, and may still hold deleted values.
    pub cluster: ClusterId,
}

/// A selection of buckets. It never includes strict buckets or locks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Patterns(pub BTreeSet<BucketPattern>);

/// The links of a region. All links replicate the same buckets.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Mesh {
    /// Empty if there is no link.
    pub buckets: Patterns,
    pub links: BTreeMap<RegionName, RegionLink>,
    /// The origins of the regions that were unlinked, with the buckets that they had replicated.
    pub former: BTreeMap<ClusterId, Patterns>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionLink {
    pub id: RegionId,
    /// Nodes of the other region, or its load balancer, as `host:port`.
    pub addresses: Vec<String>,
    /// The epoch in which the link was last requested, or got more buckets. Earlier comparisons do not count as a fill.
    pub revision: Epoch,
    /// The bytes per second that all nodes together may send.
    pub rate: Option<u64>,
    pub is_paused: bool,
    /// The buckets that this region refuses until the other region has filled them.
    pub filling: BTreeSet<BucketName>,
}

/// An operator's request to create a link, or to give it other addresses or more buckets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkRequest {
    pub name: RegionName,
    pub addresses: Vec<String>,
    /// These are added to the buckets that are already linked.
    pub buckets: Patterns,
    /// None keeps the present limit.
    pub rate: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkChange {
    /// Stops sending and receiving.
    Pause,
    Resume,
    /// Sets or removes the bandwidth limit.
    Limit(Option<u64>),
}

/// How a region regards a region that calls it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkStanding {
    /// With the link's [revision](RegionLink::revision).
    Linked(Epoch),
    Paused,
    /// The caller may only send the tail of its change logs.
    Unlinked,
    Unknown,
}

/// Why the links were not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    #[error("no region is linked as `{0}`: `starling region status` lists the links")]
    Unknown(RegionName),
    #[error("a link needs 1 to {MAX_ADDRESSES} addresses as HOST:PORT, each of at most {MAX_ADDRESS_BYTES} bytes")]
    Addresses,
    #[error("a link needs 1 to {MAX_PATTERNS} bucket names or patterns, such as --bucket 'carts*'")]
    Patterns,
    #[error("the bandwidth limit must be at least {} KiB/s", MIN_RATE >> 10)]
    Rate,
    #[error("at most {MAX_REGIONS} regions can be linked")]
    TooMany,
    #[error("the address belongs to this cluster: name a node of the other region")]
    Itself,
    #[error("the cluster at this address is already linked as `{0}`")]
    OtherName(RegionName),
    #[error("`{0}` is the name of another cluster: if that cluster is gone, run `starling region unlink {0}` first")]
    OtherCluster(RegionName),
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    #[error(
        "one of the regions was unlinked earlier, and may hold values that were deleted since: send its last writes \
         with `starling region tail`, and replace it with an empty cluster"
    )]
    Outdated,
    #[error("a region that was unlinked can only be linked again with all its earlier buckets: add --bucket '{0}'")]
    FormerBucket(BucketPattern),
    #[error(
        "the bucket {} was restored from a backup or imported from an export, and has keys in two regions that this link \
         would join, so its values would be duplicated: link an empty cluster, which the link fills by itself", .0.label()
    )]
    Restored(BucketName),
    #[error(
        "the bucket {} was restored or imported in one region, and a region that is not linked here yet may have the \
         originals: link the region with the copies first, and run `starling region status --wait`", .0.label()
    )]
    Unfilled(BucketName),
    #[error(
        "the linked region {0} does not say what it holds of these buckets, and would get their keys too: check it with \
         `starling region status`, grant it the new buckets, or unlink it if it is lost"
    )]
    Silent(RegionName),
    #[error("another command has changed the links meanwhile: run the same command again")]
    Concurrent,
    #[error(
        "unreachable members may hold keys of these buckets that cannot be checked: run the same command again when \
         `starling cluster status` shows these members as up"
    )]
    UnreachableMembers,
    #[error(
        "a linked region has linked a further region, whose keys in the new buckets cannot be checked from here: link or \
         unlink that region everywhere, and then add the buckets"
    )]
    IncompleteMesh,
    #[error(
        "the bucket {} was restored or imported after another region had linked this region, and a further region may have \
         the originals: run `starling region link` for this region again in the other regions, and then here", .0.label()
    )]
    Unchecked(BucketName),
    #[error(
        "the bucket {} has keys or tombstones both here and in another region, so reads would miss the other region's keys \
         until the link has copied them: link an empty cluster, or pass --merge to combine the keys and accept such reads",
        .0.label()
    )]
    Merged(BucketName),
}

impl RegionId {
    pub fn of(ring: &Ring) -> RegionId {
        RegionId { origin: ring.origin(), cluster: ring.cluster() }
    }
}

impl Patterns {
    pub fn include(&self, bucket: &BucketName) -> bool {
        self.0.iter().any(|pattern| pattern.matches(bucket)) && bucket.properties().is_linked
    }
}

impl Mesh {
    /// The link that still has to fill this bucket.
    pub fn filler_of(&self, bucket: &BucketName) -> Option<&RegionName> {
        self.links.iter().find(|(_, link)| link.filling.contains(bucket)).map(|(name, _)| name)
    }

    /// Whether the bucket is linked, or was linked with a region that has been unlinked since.
    pub fn has_ever_linked(&self, bucket: &BucketName) -> bool {
        self.buckets.include(bucket) || self.former.values().any(|buckets| buckets.include(bucket))
    }

    /// The buckets that are or were replicated with the region of this origin.
    pub fn shared_with(&self, origin: ClusterId) -> Option<&Patterns> {
        self.link_to(origin).map(|_| &self.buckets).or_else(|| self.former.get(&origin))
    }

    pub fn link_to(&self, origin: ClusterId) -> Option<(&RegionName, &RegionLink)> {
        self.links.iter().find(|(_, link)| link.id.origin == origin)
    }

    pub fn standing_of(&self, caller: RegionId) -> LinkStanding {
        match self.links.values().find(|link| link.id == caller) {
            Some(link) if link.is_paused => LinkStanding::Paused,
            Some(link) => LinkStanding::Linked(link.revision),
            None if self.former.contains_key(&caller.origin) => LinkStanding::Unlinked,
            None => LinkStanding::Unknown,
        }
    }

    /// Whether both meshes link the same buckets with the same regions.
    pub fn has_regions_of(&self, other: &Mesh) -> bool {
        let regions = |mesh: &Mesh| BTreeSet::from_iter(mesh.links.values().map(|link| link.id.origin));
        self.buckets == other.buckets && self.former == other.former && regions(self) == regions(other)
    }

    /// The buckets that are linked after this request.
    ///
    /// # Errors
    /// The request exceeds a limit.
    pub fn buckets_after(&self, request: &LinkRequest) -> Result<Patterns, LinkError> {
        if !(1..=MAX_ADDRESSES).contains(&request.addresses.len()) || !request.addresses.iter().all(|at| is_address(at))
        {
            return Err(LinkError::Addresses);
        }
        if !self.links.contains_key(&request.name) && self.links.len() + 1 >= MAX_REGIONS {
            return Err(LinkError::TooMany);
        }
        check_rate(request.rate)?;
        let all = &self.buckets.0 | &request.buckets.0;
        if (1..=MAX_PATTERNS).contains(&all.len()) { Ok(Patterns(all)) } else { Err(LinkError::Patterns) }
    }

    /// The mesh with the requested link.
    ///
    /// # Errors
    /// The request exceeds a limit, or its name does not fit the region `id`.
    pub fn linked(
        mut self,
        request: LinkRequest,
        id: RegionId,
        revision: Epoch,
        fills: &Fills,
    ) -> Result<Mesh, LinkError> {
        let buckets = self.buckets_after(&request)?;
        if buckets != self.buckets {
            // All links get the new buckets, which none of their comparisons has covered.
            self.links.values_mut().for_each(|link| link.revision = revision);
            self.buckets = buckets;
        }
        let LinkRequest { name, addresses, mut rate, .. } = request;
        let (mut is_paused, mut filling) = (false, BTreeSet::new());
        if let Some(before) = self.links.remove(&name) {
            if before.id.origin != id.origin {
                return Err(LinkError::OtherCluster(name));
            }
            (rate, is_paused, filling) = (rate.or(before.rate), before.is_paused, before.filling);
        }
        if let Some((other, _)) = self.link_to(id.origin) {
            return Err(LinkError::OtherName(other.clone()));
        }
        // Only the requested buckets were checked for outdated values.
        let formerly = self.former.remove(&id.origin).unwrap_or_default();
        if let Some(missing) = formerly.0.difference(&self.buckets.0).next() {
            return Err(LinkError::FormerBucket(missing.clone()));
        }
        self.links.insert(name, RegionLink { id, addresses, revision, rate, is_paused, filling });
        for link in self.links.values_mut() {
            link.filling.extend(fills.get(&link.id.origin).cloned().unwrap_or_default());
        }
        Ok(self)
    }

    /// # Errors
    /// There is no such link, or the limit is too low.
    pub fn changed(mut self, name: &RegionName, change: LinkChange) -> Result<Mesh, LinkError> {
        let link = self.links.get_mut(name).ok_or_else(|| LinkError::Unknown(name.clone()))?;
        match change {
            LinkChange::Pause => link.is_paused = true,
            LinkChange::Resume => link.is_paused = false,
            LinkChange::Limit(rate) => link.rate = check_rate(rate)?,
        }
        Ok(self)
    }

    /// The mesh after a region has sent all its partitions. A bucket needs only one complete source.
    #[must_use]
    pub fn filled_by(mut self, name: &RegionName) -> Mesh {
        let filled = self.links.get(name).map(|link| link.filling.clone()).unwrap_or_default();
        self.links.values_mut().for_each(|link| link.filling = &link.filling - &filled);
        self
    }

    /// # Errors
    /// There is no such link.
    pub fn unlinked(mut self, name: &RegionName) -> Result<Mesh, LinkError> {
        let link = self.links.remove(name).ok_or_else(|| LinkError::Unknown(name.clone()))?;
        self.former.insert(link.id.origin, self.buckets.clone());
        match self.links.values_mut().next() {
            Some(other) => other.filling.extend(link.filling),
            None => self.buckets = Patterns::default(),
        }
        Ok(self)
    }

    /// The mesh of a cluster that is restored from old copies. Those copies may hold values that were deleted since.
    #[must_use]
    pub fn without_links(&self) -> Mesh {
        let links = self.links.values().map(|link| (link.id.origin, self.buckets.clone()));
        Mesh { former: self.former.clone().into_iter().chain(links).collect(), ..Mesh::default() }
    }
}

fn is_address(address: &str) -> bool {
    let has_port = address.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    has_port && address.len() <= MAX_ADDRESS_BYTES && address.bytes().all(|byte| byte.is_ascii_graphic())
}

fn check_rate(rate: Option<u64>) -> Result<Option<u64>, LinkError> {
    if rate.is_some_and(|rate| rate < MIN_RATE) { Err(LinkError::Rate) } else { Ok(rate) }
}
