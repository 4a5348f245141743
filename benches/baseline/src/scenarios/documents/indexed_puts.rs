//! The CPU time that an index adds to a put.

use starling_load::Store as _;

use super::appender::{Appender, GROUPS};
use super::requests::{Access, Requests};
use super::{Index, dataset, errors_of, expect_no_errors, ready_plain};
use crate::args::RunArgs;
use crate::dataset::Dataset;
use crate::failed_parts::FailedParts;
use crate::measure::{CLIENTS, PUTS};
use crate::page::Section;
use crate::report::{grouped, markdown, ratio};
use crate::samples::{self, CPU, P99, RATE, Sample};
use crate::systems::{NODES, StarlingCluster, System};

const CLUSTERS: [&str; 2] = ["no index", "one index"];
const NEW_KEY: &str = "new key";
const CHANGED_FIELD: &str = "changed field";
const OTHER_BUCKET: &str = "other bucket";

pub async fn measure(args: &RunArgs, parts: &FailedParts) -> anyhow::Result<Section> {
    let data = dataset(args);
    let plain = ready_plain(NODES, Index::None, &data).await?;
    let indexed = ready_plain(NODES, Index::Email, &data).await?;
    check_index(&indexed, &data).await?;

    let changes = [&plain, &indexed].map(|system| Requests { system, data: &data, access: Access::ChangeEmail });
    let inserts = [&plain, &indexed].map(|cluster| Appender::new(cluster, cluster.bucket.clone(), &args.load, None));
    let others = [in_other_bucket(&plain, args).await?, in_other_bucket(&indexed, args).await?];
    // The other bucket goes first, so that it does not pay for flushing the index entries of the other runs.
    let mut samples = take_turns(&others, OTHER_BUCKET, GROUPS, args).await?;
    samples.extend(take_turns(&changes, CHANGED_FIELD, data.keys, args).await?);
    samples.extend(take_turns(&inserts, NEW_KEY, GROUPS, args).await?);
    expect_no_errors(errors_of(&samples), parts);

    let text = format!(
        "Two clusters start with {} documents in a plain bucket, and one cluster has an index on that bucket. \
         {CLIENTS} clients overwrite documents with a *{CHANGED_FIELD}*, which moves the index entry, or write a \
         *{NEW_KEY}*. The *{OTHER_BUCKET}* gets new keys, and has no index in either cluster. Each run lasts {} s, and \
         its CPU time includes the compactions that follow it.\n\n{}\n{}",
        grouped(data.keys),
        args.load.total_duration().as_secs_f64(),
        samples::table(&[RATE, P99, CPU], &samples),
        ratios(&samples),
    );
    Ok(Section { text, chart: None })
}

/// Checks that the index finds the documents, because an index that ignored the puts would look cheap.
async fn check_index(system: &StarlingCluster, data: &Dataset) -> anyhow::Result<()> {
    let mut client = Requests { system, data, access: Access::ByEmail }.clients(1).await?.remove(0);
    for number in (0..data.keys).step_by(data.keys as usize / 100) {
        client.get(number).await.map_err(|error| anyhow::Error::msg(error.message))?;
    }
    Ok(())
}

async fn in_other_bucket(cluster: &StarlingCluster, args: &RunArgs) -> anyhow::Result<Appender> {
    Ok(Appender::new(cluster, cluster.connect().await?.bucket("other")?, &args.load, None))
}

async fn take_turns<S: System>(systems: &[S; 2], put: &str, keys: u64, args: &RunArgs) -> anyhow::Result<Vec<Sample>> {
    let (duration, mut samples) = (args.load.total_duration(), Vec::new());
    let mut turns: Vec<_> = systems.iter().zip(CLUSTERS).collect();
    for _ in 0..args.load.rounds {
        turns.reverse();
        for &(system, cluster) in &turns {
            samples.push(Sample::take_until_idle(system, &format!("{put}, {cluster}"), PUTS, keys, duration).await?);
        }
    }
    Ok(samples)
}

fn ratios(samples: &[Sample]) -> String {
    let mut rows = vec![["put", "CPU ÷ the CPU with no index"].map(str::to_owned).to_vec()];
    for put in [CHANGED_FIELD, NEW_KEY, OTHER_BUCKET] {
        let [plain, indexed] = CLUSTERS.map(|cluster| format!("{put}, {cluster}"));
        rows.push(vec![put.to_owned(), ratio(samples::median_ratio(samples, CPU, &indexed, &plain))]);
    }
    markdown(&rows)
}
