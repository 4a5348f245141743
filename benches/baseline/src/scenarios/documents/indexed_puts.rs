//! The CPU time that an index adds to a put.

use starling_load::Store as _;

use super::appender::{Appender, GROUPS};
use super::requests::{Access, Requests};
use super::{GROUP_SIZE, Index, dataset, errors_of, expect_no_errors, ready_plain};
use crate::args::RunArgs;
use crate::dataset::{Dataset, EMAIL};
use crate::failed_parts::FailedParts;
use crate::measure::{CLIENTS, PUTS};
use crate::page::Section;
use crate::report::{grouped, markdown, ratio};
use crate::samples::{self, CPU, P99, RATE, Sample};
use crate::systems::{DocumentSystem as _, NODES, StarlingCluster, System};

const CONDITIONS: [&str; 2] = ["no index", "one index"];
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
    let mut samples = take_turns(&changes, CHANGED_FIELD, data.keys, data.keys.div_ceil(4), args).await?;
    samples.extend(take_turns(&inserts, NEW_KEY, GROUPS, data.keys, args).await?);
    drop((plain, indexed));
    samples.extend(in_other_bucket(args).await?);
    expect_no_errors(errors_of(&samples), parts);

    let text = format!(
        "Two clusters start with {} documents in a plain bucket, and one cluster has an index on that bucket. \
         {CLIENTS} clients overwrite documents with a *{CHANGED_FIELD}*, which moves the index entry, or write a \
         *{NEW_KEY}*. The clusters take turns of {} s, until each has overwritten a quarter as many documents as it \
         holds, and has then doubled its keys. The CPU time is the mean of all turns, and includes compactions. The \
         *{OTHER_BUCKET}* has no index, and gets new keys in many short runs in a third cluster. Between these runs, an \
         index on a neighbouring bucket of {} documents is created or dropped.\n\n{}\n{}",
        grouped(data.keys),
        args.load.total_duration().as_secs_f64(),
        grouped(args.load.few_keys()),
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

/// Uses one cluster for both conditions. Two clusters flush and compact at different times, which would hide a small
/// cost.
async fn in_other_bucket(args: &RunArgs) -> anyhow::Result<Vec<Sample>> {
    let data = Dataset::new(args.load.few_keys(), GROUP_SIZE, args.load.values());
    let cluster = ready_plain(NODES, Index::None, &data).await?;
    let other = Appender::new(&cluster, cluster.connect().await?.bucket("other")?, &args.load, None);
    let (mut turns, mut samples) = ([(Index::None, CONDITIONS[0]), (Index::Email, CONDITIONS[1])], Vec::new());
    for _ in 0..args.load.rounds * args.load.rounds {
        turns.reverse();
        for (index, name) in turns {
            match index {
                Index::Email => cluster.create_index().await?,
                Index::None => _ = Box::pin(cluster.bucket.drop_index(EMAIL)).await?,
            }
            let condition = format!("{OTHER_BUCKET}, {name}");
            samples.push(Sample::take_until_idle(&other, &condition, PUTS, GROUPS, args.load.duration).await?);
        }
    }
    Ok(samples)
}

/// Gives each run to the cluster that is behind, until both have taken `puts` puts. Each sample gets the mean CPU time of
/// its cluster, because a median would either miss the rare large compactions or count them in every run.
async fn take_turns<S: System>(
    systems: &[S; 2],
    put: &str,
    keys: u64,
    puts: u64,
    args: &RunArgs,
) -> anyhow::Result<Vec<Sample>> {
    let (duration, mut samples) = (args.load.total_duration(), [Vec::new(), Vec::new()]);
    let (mut done, mut cpu_micros) = ([0.0; 2], [0.0; 2]);
    while done.iter().any(|done| *done < puts as f64) {
        let at = usize::from(done[1] < done[0]);
        let sample =
            Sample::take_until_idle(&systems[at], &format!("{put}, {}", CONDITIONS[at]), PUTS, keys, duration).await?;
        let count = sample.run.per_second * duration.as_secs_f64();
        anyhow::ensure!(count > 0.0, "no put has succeeded");
        done[at] += count;
        cpu_micros[at] += count * sample.run.cpu_micros;
        eprintln!("    {:.0} puts so far, with {:.0} µs of CPU each", done[at], cpu_micros[at] / done[at]);
        samples[at].push(sample);
    }
    for (at, of_cluster) in samples.iter_mut().enumerate() {
        of_cluster.iter_mut().for_each(|sample| sample.run.cpu_micros = cpu_micros[at] / done[at]);
    }
    Ok(samples.into_iter().flatten().collect())
}

fn ratios(samples: &[Sample]) -> String {
    let mut rows = vec![["put", "CPU ÷ the CPU with no index"].map(str::to_owned).to_vec()];
    for put in [CHANGED_FIELD, NEW_KEY, OTHER_BUCKET] {
        let [plain, indexed] = CONDITIONS.map(|cluster| format!("{put}, {cluster}"));
        rows.push(vec![put.to_owned(), ratio(samples::median_ratio(samples, CPU, &indexed, &plain))]);
    }
    markdown(&rows)
}
