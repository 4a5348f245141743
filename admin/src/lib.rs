//! Reports about a cluster, which the CLI prints and the HTTP interface serves.
//!
//! A [`Survey`](survey::Survey) finds the nodes through one of them, and asks each node ([`probe`]). A report combines the
//! answers without any connection. Each report is declared once ([`declaration`]) and listed in the [`catalog`], from which a node
//! derives its routes and its OpenAPI document, and the CLI derives `starling report`.
//! [`hints`] is the simplest report, and [`doctor`] the largest.
//! All connections are opened through [`network`], which holds the credentials of the process.
//!
//! Left out on purpose: tables and colours (`cli`), and changes of a cluster, except the steps of [`key_rotation`].

pub mod access;
mod availability;
pub mod blob;
pub mod bucket;
pub mod bucket_names;
pub mod bucket_overview;
mod busiest_keys;
pub mod clock;
pub mod declaration;
pub mod doctor;
mod findings;
pub mod hints;
mod identity;
pub mod key_rotation;
pub mod locate;
pub mod names;
pub mod network;
pub mod node_info;
pub mod primaries;
pub mod probe;
pub mod regions;
pub mod repairs;
pub mod ring;
pub mod ring_change;
pub mod security;
pub mod shared;
pub mod small_zones;
pub mod state;
pub mod status;
pub mod survey;
pub mod tombstones;
pub mod top;
pub mod transaction_json;
pub mod transfers;
pub mod units;

use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Entry};
use crate::shared::SharedReport;

/// All reports that are served under `/v1/`.
pub fn catalog() -> Vec<Entry> {
    vec![
        Entry::surveyed::<status::ClusterReport>(),
        Entry::surveyed::<doctor::DoctorReport>(),
        Entry::surveyed::<transfers::TransfersReport>(),
        Entry::surveyed::<node_info::InfoReport>(),
        Entry::surveyed::<hints::HintsReport>(),
        Entry::surveyed::<tombstones::TombstonesReport>(),
        Entry::surveyed::<regions::RegionsReport>(),
        Entry::surveyed::<top::TopReport>(),
        Entry::surveyed::<busiest_keys::BusiestKeysReport>(),
        Entry::of_one_node::<ring::RingsReport>(),
        Entry::of_one_node::<locate::LocateReport>(),
        Entry::of_one_node::<bucket::BucketsReport>(),
        Entry::of_one_node::<bucket::BucketReport>(),
        Entry::of_one_node::<access::WhoamiReport>(),
        Entry::of_one_node::<access::UsersReport>(),
        Entry::of_one_node::<access::RolesReport>(),
        Entry::of_one_node::<access::TokensReport>(),
        Entry::of_one_node::<access::AccessKeysReport>(),
    ]
}

/// The reports in the [`catalog`] that are gathered from the nodes, each with a new handler.
pub fn surveyed_reports() -> impl Iterator<Item = (Declaration, Box<dyn SharedReport>)> {
    catalog().into_iter().filter_map(|entry| Some((entry.declaration, entry.handler?())))
}

/// A node that did not answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SilentNode {
    pub node: String,
    /// Why the node did not answer.
    pub reason: String,
}

// `cli` includes the examples too, so they refer to this crate by its name.
#[cfg(test)]
extern crate self as starling_admin;
#[cfg(test)]
#[path = "../tests/support/examples.rs"]
mod examples;
