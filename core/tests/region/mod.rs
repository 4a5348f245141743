//! Links between regions.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

mod admission;
mod backlog;
mod comparison;
mod mesh;
mod model;
mod profile;
mod shipping;
mod survey;
mod window;

use std::collections::BTreeSet;

use starling_core::clock::{Clock, History};
use starling_core::ids::{Birth, ClusterId, DirectoryId};
use starling_core::name::{BucketName, ObjectKey, RegionName};
use starling_core::region::{Fills, LinkRequest, Mesh, Patterns, RegionId};
use starling_core::ring::{Epoch, LogDecree, Ring};

fn key(number: usize) -> ObjectKey {
    ObjectKey::new(bucket("carts"), number.to_string()).unwrap()
}

/// The counters of the directories 1, 2, and so on.
fn clock(counters: &[u64]) -> Clock {
    let histories = (1..).map(|number| History { directory: DirectoryId(number), birth: Birth(1) });
    histories.zip(counters.iter().copied()).filter(|(_, counter)| *counter > 0).collect()
}

fn bucket(name: &str) -> BucketName {
    name.parse().unwrap()
}

fn buckets(names: &str) -> BTreeSet<BucketName> {
    names.split_whitespace().map(bucket).collect()
}

fn fills(source: u64, names: &str) -> Fills {
    [(ClusterId(source), buckets(names))].into()
}

fn patterns(texts: &str) -> Patterns {
    Patterns(texts.split_whitespace().map(|text| text.parse().unwrap()).collect())
}

fn name(region: u64) -> RegionName {
    format!("r{region}").parse().unwrap()
}

fn id(region: u64) -> RegionId {
    RegionId { origin: ClusterId(region), cluster: ClusterId(region) }
}

fn request(region: u64) -> LinkRequest {
    LinkRequest { name: name(region), addresses: vec!["host:1".to_owned()], buckets: patterns("carts*"), rate: None }
}

fn mesh_of(regions: impl IntoIterator<Item = u64>) -> Mesh {
    let link = |mesh: Mesh, region| mesh.linked(request(region), id(region), Epoch(2), &fills(region, "")).unwrap();
    regions.into_iter().fold(Mesh::default(), link)
}

fn after(ring: &Ring, decree: LogDecree) -> Ring {
    ring.after(&ring.entry(decree)).unwrap()
}
