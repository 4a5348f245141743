//! Helpers for tests with real `starling-node` processes.
//!
//! A [`Cluster`] runs on free ports in a temporary directory, and is killed when its test ends. Tests wait for events,
//! never for a fixed time: see [`eventually`]. A [`Recorder`] records the operations of clients, and checks the
//! promises at the end. A [`DirectClient`] sends requests to one node, and never retries on another. [`Starling`] runs
//! the CLI, and [`Http`] sends HTTP requests. On a [secure](Builder::secure) cluster, all of them act as root.
//!
//! On a busy machine, even a healthy node is sometimes slow:
//!
//! - A fallback takes the copy of a primary after as little as 50 ms, also with [`PATIENT_NODES`]. Call
//!   [`Cluster::wait_hints_drained`] if the test needs fallbacks without copies.
//! - A client hedges after as little as 30 ms. Use [`Cluster::patient_client`] if a request must have one coordinator.

mod cleanup;
mod cluster;
mod dialer;
mod http;
mod injected_faults;
mod load;
mod local;
mod recorder;
mod relay;
#[path = "../../../storage/tests/support/small_disk.rs"]
mod small_disk;
mod starling;
mod user_connection;
mod wait;
mod web_server;

use std::path::PathBuf;

pub use cluster::{Builder, Cluster, PATIENT_NODES, copy_directory, password_login};
pub use http::{Http, HttpConnection, Reply};
pub use injected_faults::KeptFaults;
pub use load::{Load, rate_limit};
pub use local::Local;
pub use recorder::{RecordedCluster, Recorder};
pub use relay::{Connections, Forgotten, Ways};
pub use small_disk::SmallDisk;
pub use starling::{CommandOutput, Process, Starling, list, program, text};
use starling_client::Fetched;
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::quorum::Level;
use starling_proto::data::PutRequest;
pub use starling_recorder::{Bucket, DirectClient, Get, Session, Write};
pub use user_connection::{Admission, UserConnection};
pub use wait::{assert_too_few_primaries, eventually, short_or_soak};
pub use web_server::{PROXIED_HOST, Received, WebAuthority, WebServer, response};

const BUILD_FIRST: &str = "run `cargo build --workspace --bins` first";

/// A write without context, with default quorums.
pub fn put_request(bucket: &str, key: &str, value: &str, request: RequestId) -> PutRequest {
    starling_recorder::put_request(object_key(bucket, key), value, request)
}

/// The node binary of the release that `scripts/older` has built: the latest one, or an earlier one in `make old-upgrades`.
/// None if it was not built.
pub fn previous_release() -> Option<PathBuf> {
    let found = std::env::var_os("STARLING_OLDER_NODE").filter(|path| !path.is_empty()).map(PathBuf::from);
    if found.is_none() {
        eprintln!("skipped: STARLING_OLDER_NODE does not name the node of the previous release (`make unit` sets it)");
    }
    found
}

/// Parses a quorum level, such as `all`.
pub fn level(text: &str) -> Level {
    text.parse().unwrap()
}

/// The values of a read as text, sorted.
pub fn texts(fetched: &Fetched) -> Vec<String> {
    let mut texts: Vec<String> = fetched.values().map(|value| String::from_utf8_lossy(value).into_owned()).collect();
    texts.sort();
    texts
}

/// Runs blocking code, such as the control of processes, in an async test.
pub fn blocking<T>(action: impl FnOnce() -> T) -> T {
    tokio::task::block_in_place(action)
}

fn object_key(bucket: &str, key: &str) -> ObjectKey {
    ObjectKey::new(bucket.parse().unwrap(), key.to_owned()).unwrap()
}
