//! Single requests with four times more data than cache. Gets are compared with MongoDB's, and puts with puts on cached
//! keys.

use std::path::Path;

use starling_load::Operation;

use crate::args::LoadArgs;
use crate::failed_parts::FailedParts;
use crate::measure::{CLIENTS, GETS, PUTS, ready};
use crate::page::Section;
use crate::page_cache::{EVICTION_INTERVAL, PageCache};
use crate::report::{grouped, markdown, ratio};
use crate::samples::{self, CPU, MEMORY, P99, RATE, Sample};
use crate::systems::{MongoDb, Name, Peer as _, Setup, StarlingCluster};

/// With the default `--keys` and `--value-size`, this factor gives the smallest cache that MongoDB accepts.
const KEY_FACTOR: f64 = 10.5;
const DATA_PER_CACHE: u64 = 4;
const PAGE_CACHES: [PageCache; 2] = [PageCache::Warm, PageCache::Evicted];
const CACHED: &str = "Starling, cached keys";

struct Systems<'a> {
    args: &'a LoadArgs,
    keys: u64,
    starling: StarlingCluster,
    /// A cluster with only `--keys`, and with the usual cache.
    cached: StarlingCluster,
    mongodb: Option<MongoDb>,
    mongodb_dir: &'a Path,
}

pub async fn measure(args: &LoadArgs, data: &Path, parts: &FailedParts) -> anyhow::Result<Section> {
    let keys = (args.keys as f64 * KEY_FACTOR) as u64;
    let data_mib = (keys * u64::from(args.value_size)) >> 20;
    let cache_bytes = ((data_mib / DATA_PER_CACHE).max(1) as usize) << 20;
    let systems = Systems::start(args, keys, cache_bytes, data, parts).await?;
    systems.fill_caches().await?;
    let mut samples = Vec::new();
    for page_cache in PAGE_CACHES {
        samples.extend(systems.puts(page_cache).await?);
        for _ in 0..args.rounds {
            samples.extend(parts.check("a round of gets", systems.gets(page_cache).await).into_iter().flatten());
        }
    }
    let mut note = MongoDb::note();
    if systems.mongodb.is_some() && cache_bytes < MongoDb::MIN_CACHE_BYTES {
        note += &format!(
            " It has more cache than Starling, because its minimum is {} MiB.",
            MongoDb::MIN_CACHE_BYTES >> 20
        );
    }
    let text = format!(
        "Each server holds {} MiB of values, with {} MiB of cache, and {CLIENTS} clients send requests. A get reads two \
         replicas in Starling, and only the primary in MongoDB. The data files are either in the kernel's page cache \
         (*warm*), or are *evicted* from it every {} ms. Each run of puts lasts {} s. {note}\n\n{}\n{}",
        grouped(data_mib),
        cache_bytes >> 20,
        EVICTION_INTERVAL.as_millis(),
        args.total_duration().as_secs_f64(),
        samples::table(&[RATE, P99, CPU, MEMORY], &samples),
        ratios(&samples),
    );
    Ok(Section { text, chart: None })
}

impl<'a> Systems<'a> {
    async fn start(
        args: &'a LoadArgs,
        keys: u64,
        cache_bytes: usize,
        data: &'a Path,
        parts: &FailedParts,
    ) -> anyhow::Result<Systems<'a>> {
        let start = async |setup, keys| ready(StarlingCluster::start(setup, keys, args.values()).await?, keys).await;
        let starling = start(Setup { cache_bytes: Some(cache_bytes), ..Setup::default() }, keys).await?;
        let (cached, mut mongodb) = (start(Setup::default(), args.keys).await?, None);
        if MongoDb::version().is_some() {
            let cache_bytes = cache_bytes.max(MongoDb::MIN_CACHE_BYTES);
            let filled = async { ready(MongoDb::with_cache(data, args.values(), cache_bytes).await?, keys).await };
            mongodb = parts.check(Name::MongoDb.text(), filled.await);
        }
        Ok(Systems { args, keys, starling, cached, mongodb, mongodb_dir: data })
    }

    /// The warm-up of a short run is too short for a cache of this size.
    async fn fill_caches(&self) -> anyhow::Result<()> {
        Sample::take(&self.starling, "warm-up", GETS, self.keys, self.args.total_duration()).await?;
        if let Some(mongodb) = &self.mongodb {
            Sample::take(mongodb, "warm-up", GETS, self.keys, self.args.total_duration()).await?;
        }
        Ok(())
    }

    /// Puts get long runs, because a short run would leave most of its compactions to the pause that follows it.
    async fn puts(&self, page_cache: PageCache) -> anyhow::Result<[Sample; 2]> {
        let (duration, condition) = (self.args.total_duration(), condition(Name::Starling, page_cache));
        let cached = Sample::take_until_idle(&self.cached, CACHED, PUTS, self.args.keys, duration).await?;
        let run = Sample::take_until_idle(&self.starling, &condition, PUTS, self.keys, duration);
        Ok([cached, page_cache.during(&self.starling.folder(), run).await?])
    }

    async fn gets(&self, page_cache: PageCache) -> anyhow::Result<Vec<Sample>> {
        let (duration, label) = (self.args.duration, condition(Name::Starling, page_cache));
        let run = Sample::take(&self.starling, &label, GETS, self.keys, duration);
        let mut samples = vec![page_cache.during(&self.starling.folder(), run).await?];
        if let Some(mongodb) = &self.mongodb {
            let condition = condition(Name::MongoDb, page_cache);
            let run = Sample::take(mongodb, &condition, GETS, self.keys, duration);
            samples.push(page_cache.during(self.mongodb_dir, run).await?);
        }
        Ok(samples)
    }
}

fn condition(system: Name, page_cache: PageCache) -> String {
    format!("{}, {}", system.text(), page_cache.text())
}

fn ratios(samples: &[Sample]) -> String {
    let mut rows =
        vec![["page cache", "gets ÷ MongoDB's gets", "puts ÷ puts on cached keys"].map(str::to_owned).to_vec()];
    for page_cache in PAGE_CACHES {
        let compared = |operation, reference: &str| {
            let rate = |condition: &str| samples::median_rate(samples, operation, condition);
            Some(rate(&condition(Name::Starling, page_cache))? / rate(reference)?)
        };
        let gets = compared(Operation::Get, &condition(Name::MongoDb, page_cache));
        rows.push(vec![page_cache.text().to_owned(), ratio(gets), ratio(compared(Operation::Put, CACHED))]);
    }
    markdown(&rows)
}
