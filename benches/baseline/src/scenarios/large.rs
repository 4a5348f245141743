//! Single requests with more data than cache.

use crate::args::LoadArgs;
use crate::measure::{CLIENTS, GETS, PUTS, ready};
use crate::page::Section;
use crate::page_cache::evict_tables;
use crate::report::grouped;
use crate::samples::{self, CPU, MEMORY, P99, RATE, Sample};
use crate::systems::{Setup, StarlingCluster};

const KEY_FACTOR: u64 = 10;
const SMALL_CACHE: usize = 64 << 20;
/// Keeps the memtables small, because they would otherwise serve as a second cache.
const MEMORY_LIMIT: u64 = 1 << 30;

pub async fn measure(args: &LoadArgs) -> anyhow::Result<Section> {
    let keys = args.keys * KEY_FACTOR;
    let setup = Setup { cache_bytes: Some(SMALL_CACHE), memory_limit: Some(MEMORY_LIMIT), ..Setup::default() };
    let cluster = ready(StarlingCluster::start(setup, keys, args.values()).await?, keys).await?;
    let mut samples = Vec::new();
    for case in (0..args.rounds).flat_map(|_| [GETS, PUTS]) {
        evict_tables(&cluster.folder())?;
        samples.push(Sample::take_until_idle(&cluster, "small cache", case, keys, args.duration).await?);
    }
    let text = format!(
        "Each node holds {} MiB of values, with {} MiB of cache. Its files are evicted from the kernel's page cache \
         before each run of {CLIENTS} clients. Compare the results with [single requests](#single-requests).\n\n{}",
        grouped((keys * u64::from(args.value_size)) >> 20),
        SMALL_CACHE >> 20,
        samples::table(&[RATE, P99, CPU, MEMORY], &samples),
    );
    Ok(Section { text, chart: None })
}
