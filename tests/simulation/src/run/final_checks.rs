//! The final checks on the converged cluster: listings, scans, requests that must be rejected, and the sums of all hash trees.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use starling_client::{Bucket, Client, ClientError, ClientOptions, ErrorKind, Put};
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::quorum::Level;
use starling_storage::Flaw;

use super::{OPERATOR_TASK, Simulation, lock};
use crate::excuse::{Ceiling, Excuse};
use crate::kernel::network::NetworkHandle;
use crate::kernel::time;
use crate::names;
use crate::scenario::Scenario;
use crate::server::MAX_OBJECT_BYTES;
use crate::workload::{self, ScanOrder};

/// A bucket that the clients do not use.
pub(super) const BUCKET: &str = "exam";
/// After this time, an acknowledged write has reached all replicas.
const REPLICATION_TIME: Duration = Duration::from_secs(2);

const MEMBER_AWAY: Excuse =
    Excuse("failed final listing or scan: a member has a lost or damaged disk", Ceiling { percent: 5, times: 10 });

struct ExpectedListings {
    /// The keys of each bucket that have a value, sorted.
    keys: BTreeMap<&'static str, Vec<Bytes>>,
    /// Those of the keys whose values may expire during the checks.
    expiring: BTreeSet<(&'static str, Bytes)>,
    /// Whether all members are present. If some are away, the cluster may refuse a listing.
    no_node_away: bool,
}

/// The values of a key when the final checks begin, and those of them that cannot expire during the checks.
struct ExpectedValues {
    at_most: BTreeSet<Bytes>,
    at_least: BTreeSet<Bytes>,
}

impl Simulation {
    pub(super) fn run_final_checks(&mut self) -> Option<String> {
        let away: BTreeSet<usize> = (0..self.servers.len()).filter(|index| self.is_away(*index)).collect();
        let (expected, values) = (self.expected_listings(&away), self.expected_values(&away));
        let scenario = Arc::clone(&self.scenario);
        let failure = self
            .run_operator("lists and scans all buckets, and sends invalid requests", |network| async move {
                check(network, &scenario, &expected, &values).await
            });
        self.final_checks_passed = failure.is_none();
        failure.or_else(|| self.find_wrong_sum())
    }

    fn find_wrong_sum(&self) -> Option<String> {
        self.servers.iter().find_map(|server| {
            let store = server.store()?;
            let layout = store.layout()?;
            let checked = self.scenario.keys.iter().filter_map(|key| store.verify(layout.partition_of(key)).ok());
            let wrong = checked.flat_map(|checked| checked.flaws).find(|flaw| matches!(flaw, Flaw::WrongSum(_)))?;
            Some(format!("{}: a hash tree does not match its leaves: {wrong:?}", self.names.host(server.host)))
        })
    }

    fn expected_values(&self, away: &BTreeSet<usize>) -> BTreeMap<ObjectKey, ExpectedValues> {
        let witness = lock(&self.witness);
        let values = |key| ExpectedValues {
            at_most: witness.live_values(key, away, time::wall()),
            at_least: witness.live_values(key, away, time::wall().after(OPERATOR_TASK)),
        };
        self.scenario.keys.iter().map(|key| (key.clone(), values(key))).collect()
    }

    fn expected_listings(&self, away: &BTreeSet<usize>) -> ExpectedListings {
        let lacks_member = self.lacks_member();
        let witness = lock(&self.witness);
        let mut keys: BTreeMap<&'static str, Vec<Bytes>> = BTreeMap::new();
        let mut expiring = BTreeSet::new();
        for key in &self.scenario.keys {
            let listed = keys.entry(workload::bucket(key)).or_default();
            if !witness.live_values(key, away, time::wall()).is_empty() {
                listed.push(key.key().clone());
                if witness.live_values(key, away, time::wall().after(OPERATOR_TASK)).is_empty() {
                    expiring.insert((workload::bucket(key), key.key().clone()));
                }
            }
        }
        keys.values_mut().for_each(|keys| keys.sort());
        // The scans may be the first to read a damaged record. Its node then stops serving.
        let has_damage = self.servers.iter().any(|server| server.disk.memory.is_damaged());
        ExpectedListings { keys, expiring, no_node_away: !lacks_member && !has_damage }
    }
}

async fn check(
    network: NetworkHandle,
    scenario: &Scenario,
    expected: &ExpectedListings,
    values: &BTreeMap<ObjectKey, ExpectedValues>,
) -> Result<(), String> {
    let options = ClientOptions { timeout: Duration::from_secs(2), ..ClientOptions::default() };
    let client = Client::connect_over(Arc::new(network), scenario.seed_addresses(), options).await;
    let client = client.map_err(|error| error.to_string())?;
    check_listings(&client, expected).await?;
    for name in expected.keys.keys() {
        let bucket = client.bucket_named(workload::bucket_name(name));
        for with_values in [false, true] {
            check_scan(&bucket, with_values, values, expected.no_node_away).await?;
        }
    }
    let bucket = client.bucket(BUCKET).expect("a valid name");
    check_reused_request_id(&bucket).await?;
    check_invalid_writes(&bucket).await?;
    let keys = [(BUCKET, vec![Bytes::from("used again")])].into_iter().collect();
    check_listings(&client, &ExpectedListings { keys, expiring: BTreeSet::new(), no_node_away: expected.no_node_away })
        .await
}

async fn check_listings(client: &Client, expected: &ExpectedListings) -> Result<(), String> {
    for (name, keys) in &expected.keys {
        let bucket = client.bucket_named(workload::bucket_name(name));
        let is_right = |listed: &[Bytes]| {
            let has_expired = |key: &Bytes| !listed.contains(key) && expected.expiring.contains(&(*name, key.clone()));
            keys.iter().filter(|key| !has_expired(key)).eq(listed)
        };
        match list_all(&bucket).await {
            Ok(listed) if is_right(&listed) => {}
            Ok(listed) => return Err(format!("the listing of {name} is {listed:?} instead of {keys:?}")),
            Err(ClientError::Incomplete(_)) if MEMBER_AWAY.count_if(!expected.no_node_away) => {}
            Err(error) => return Err(format!("{name} cannot be listed: {error}")),
        }
        if bucket.name().properties().has_ranges() && expected.no_node_away {
            check_groups(&bucket, keys).await?;
        }
    }
    Ok(())
}

/// Compares the keys and the count of each group with the bucket's sorted `live` keys.
async fn check_groups(bucket: &Bucket, live: &[Bytes]) -> Result<(), String> {
    let groups: BTreeSet<Bytes> = live.iter().filter_map(workload::group_of).collect();
    for group in groups {
        let name = format!("the range {}/{}", bucket.name(), group.escape_ascii());
        let range = bucket.range(group.clone()).keys_only();
        let page = range.clone().await.map_err(|error| format!("{name} cannot be read: {error}"))?;
        let count = range.count().await.map_err(|error| format!("{name} cannot be counted: {error}"))?;
        let shown: Vec<Bytes> = page.entries.iter().map(|entry| entry.key().clone()).collect();
        let mut expected = live.to_vec();
        expected.retain(|key| workload::group_of(key).is_some_and(|own| own == group));
        if shown != expected || count != expected.len() as u64 {
            return Err(format!("{name} shows {shown:?} and counts {count} keys, but it has {expected:?}"));
        }
    }
    Ok(())
}

/// A page ends early if its node is short of time.
async fn list_all(bucket: &Bucket) -> Result<Vec<Bytes>, ClientError> {
    let mut page = bucket.keys().await?;
    let mut keys = page.keys;
    while let Some(last) = page.next {
        page = bucket.keys().after(last).await?;
        keys.extend(page.keys);
    }
    Ok(keys)
}

async fn check_scan(
    bucket: &Bucket,
    with_values: bool,
    expected: &BTreeMap<ObjectKey, ExpectedValues>,
    no_node_away: bool,
) -> Result<(), String> {
    let (name, scan) = (bucket.name(), bucket.scan().limit(2));
    let (mut shown, end) = ScanOrder::Storage.read(name, if with_values { scan.values() } else { scan }).await;
    match end {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::Unavailable && MEMBER_AWAY.count_if(!no_node_away) => return Ok(()),
        Err(error) => return Err(format!("{name} cannot be scanned: {error}")),
    }
    for (key, ExpectedValues { at_most, at_least }) in expected.iter().filter(|(key, _)| key.bucket() == name) {
        let values = shown.remove(key).map(|entry| entry.values().cloned().collect::<BTreeSet<Bytes>>());
        let is_correct = match &values {
            None => at_least.is_empty(),
            Some(values) if with_values => {
                !values.is_empty() && values.is_superset(at_least) && values.is_subset(at_most)
            }
            Some(values) => values.is_empty() && !at_most.is_empty(),
        };
        if !is_correct {
            return Err(format!("a scan shows {values:?} for {}, which has the values {at_most:?}", names::key(key)));
        }
    }
    shown.keys().next().map_or(Ok(()), |key| Err(format!("a scan shows {}, which nobody wrote", names::key(key))))
}

/// Checks that a request id can be reused with the same value, but not with a different value (R7).
async fn check_reused_request_id(bucket: &Bucket) -> Result<(), String> {
    let request = RequestId(1);
    let put = bucket.put("used again", "once").request(request).w(Level::Quorum).await;
    put.map_err(|error| format!("a valid write fails: {error}"))?;
    tokio::time::sleep(REPLICATION_TIME).await;
    let reused = || bucket.put("used again", "another").request(request);
    must_be_invalid(reused, "another value with a request id that was already used").await?;
    let repeated = bucket.put("used again", "once").request(request).await;
    repeated.map_err(|error| format!("a repeated write fails: {error}"))?;
    Ok(())
}

/// Checks that two writes are rejected: one with the context of another key (R5), and one whose value is too large.
async fn check_invalid_writes(bucket: &Bucket) -> Result<(), String> {
    let read = bucket.get("used again").await.map_err(|error| error.to_string())?;
    if read.values().map(AsRef::as_ref).collect::<Vec<&[u8]>>() != [b"once"] {
        return Err("a rejected write is visible, or the valid write before it is not".to_owned());
    }
    let foreign = || bucket.put("another key", "value").context(read.context()).request(RequestId(2));
    must_be_invalid(foreign, "a write with the context of another key").await?;

    let large = vec![b'x'; MAX_OBJECT_BYTES + 1];
    must_be_invalid(|| bucket.put("long", large.clone()), "a value that is too large").await?;
    let read = bucket.get("another key").await.map_err(|error| error.to_string())?;
    if read.values().next().is_some() || read.is_deleted() {
        return Err("a rejected write is visible".to_owned());
    }
    Ok(())
}

async fn must_be_invalid(put: impl Fn() -> Put, what: &str) -> Result<(), String> {
    let answer = match put().await {
        // Lost packets have delayed the first refusal, so the client has given up on that node.
        Err(ClientError::OutcomeUnknown { .. }) => put().await,
        answer => answer,
    };
    match answer {
        Err(ClientError::Invalid(_)) => Ok(()),
        Err(error) => Err(format!("{what} is not rejected as invalid, but fails: {error}")),
        Ok(_) => Err(format!("{what} is accepted")),
    }
}
