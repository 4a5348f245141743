//! The cost of a request in larger clusters.

use crate::args::LoadArgs;
use crate::measure::{CLIENTS, GETS, PUTS, ready};
use crate::page::Section;
use crate::report::grouped;
use crate::samples::{self, CPU, RATE, Sample};
use crate::systems::{Setup, StarlingCluster};

const CLUSTER_SIZES: [usize; 3] = [3, 9, 15];

/// Only one cluster runs at a time, because idle clusters would use CPU for gossip.
pub async fn measure(args: &LoadArgs) -> anyhow::Result<Section> {
    let (keys, mut samples) = (args.few_keys(), Vec::new());
    for nodes in CLUSTER_SIZES {
        let setup = Setup { nodes, ..Setup::default() };
        let cluster = ready(StarlingCluster::start(setup, keys, args.values()).await?, keys).await?;
        for case in [GETS, PUTS] {
            samples
                .push(Sample::take_until_idle(&cluster, &format!("{nodes} nodes"), case, keys, args.duration).await?);
        }
    }
    let text = format!(
        "{CLIENTS} clients use {} keys, in one run for each row. More nodes bring no more cores here, so the table \
         shows the cost of a request, and not how throughput grows on separate machines.\n\n{}",
        grouped(keys),
        samples::table(&[RATE, CPU], &samples),
    );
    Ok(Section { text, chart: None })
}
