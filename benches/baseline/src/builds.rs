//! Compares builds of `starling-node`, such as those before and after a change. The builds run in turns, because a
//! machine's speed drifts by more than most changes gain.

use anyhow::ensure;

use crate::args::BuildsArgs;
use crate::measure::{Case, ready};
use crate::samples::{self, CPU, P99, RATE, SWITCHES, Sample};
use crate::systems::{BUCKET, Setup, StarlingCluster};

pub async fn compare(args: &BuildsArgs) -> anyhow::Result<()> {
    let load = &args.load;
    ensure!(u64::from(args.clients) <= load.keys, "each client needs a key: use --keys {} or more", args.clients);
    let _data = load.data_folder()?;
    let mut builds = Vec::new();
    for (number, binary) in (1..).zip(&args.binaries) {
        let setup = Setup { program: Some(binary.as_path()), ..Setup::default() };
        let mut cluster = StarlingCluster::start(setup, load.keys, load.values()).await?;
        if args.strict {
            cluster.bucket = cluster.connect().await?.strict(BUCKET)?;
        }
        let cluster = ready(cluster, load.keys).await?;
        builds.push((format!("{number}: {}", binary.display()), cluster));
    }
    let mut samples = Vec::new();
    for operation in (0..load.rounds).flat_map(|_| args.only.iter().copied()) {
        let case = Case { operation, clients: args.clients.into(), rate: None };
        for (name, cluster) in &builds {
            samples.push(Sample::take_until_idle(cluster, name, case, load.keys, load.duration).await?);
        }
    }
    println!("{}", samples::table(&[CPU, SWITCHES, RATE, P99], &samples));
    Ok(())
}
