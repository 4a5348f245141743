//! Compares builds of `starling-node`, such as those before and after a change. The builds run in turns, because a
//! machine's speed drifts by more than most changes gain.

use std::path::{Path, PathBuf};

use anyhow::Context as _;

use crate::args::LoadArgs;
use crate::measure::{Case, filled};
use crate::samples::{self, CPU, RATE, SWITCHES, Sample};
use crate::systems::{BareCluster, Name, Setup, StarlingCluster};

/// Returns a table for each number of clients, with ratios to the bare cluster, which has the RocksDB options of the
/// last build. The caller creates and removes the directory `data`.
pub async fn compare(programs: &[PathBuf], args: &LoadArgs, data: &Path) -> anyhow::Result<String> {
    let mut builds = Vec::new();
    for (number, program) in (1..).zip(programs) {
        let setup = Setup { program: Some(program), ..Setup::default() };
        let cluster = filled(StarlingCluster::start(setup, args.keys, args.values()).await?, args.keys).await?;
        builds.push((format!("{number}: {}", program.display()), cluster));
    }
    let like = builds.last().context("no build was named")?.1.store_folder()?;
    let bare = filled(BareCluster::start(data, &like, args.values()).await?, args.keys).await?;
    let mut tables = Vec::new();
    for clients in args.clients.iter().copied().map(usize::from) {
        let mut samples = Vec::new();
        for operation in (0..args.rounds()).flat_map(|_| args.only.iter().copied()) {
            let case = Case { operation, clients, rate: None };
            samples.push(Sample::take(&bare, Name::BareCluster.text(), case, args.keys, args.duration()).await?);
            for (name, cluster) in &builds {
                samples.push(Sample::take(cluster, name, case, args.keys, args.duration()).await?);
            }
        }
        tables.push(samples::table(&format!("{clients} clients"), [CPU, SWITCHES, RATE], &samples));
    }
    Ok(tables.join("\n"))
}
