//! Whether the cost of a group's last keys depends on the size of the group.

use starling_core::name::BucketType;

use super::reads::Reads;
use super::requests::Access;
use super::{LAST, SMALL_GROUP, ready_ordered};
use crate::args::RunArgs;
use crate::dataset::Dataset;
use crate::failed_parts::FailedParts;
use crate::page::Section;
use crate::report::grouped;
use crate::samples::CPU;

pub async fn measure(args: &RunArgs, parts: &FailedParts) -> anyhow::Result<Section> {
    let data = Dataset::new(args.documents + SMALL_GROUP, args.documents, args.load.values());
    let cluster = ready_ordered(BucketType::Ordered, &data).await?;
    let [large, small] = [data.group_size, SMALL_GROUP].map(|size| format!("group of {}", grouped(size)));
    let mut reads = Reads::new(args, &data, parts);
    // So few documents are read that the warm-up of each run fills the caches.
    for round in 1..=args.load.rounds {
        reads.turn(round, &cluster, Access::LastBefore(data.group_size), &large).await;
        reads.turn(round, &cluster, Access::LastBefore(data.keys), &small).await;
    }
    let text = format!(
        "An ordered bucket has a large and a small group. Each request reads the last {LAST} documents of one group at \
         `r=quorum`, and writes go to the last {SMALL_GROUP} documents of that group. {}",
        reads.report(CPU, "CPU ÷ the small group's", &[(large, small)]),
    );
    Ok(Section { text, chart: None })
}
