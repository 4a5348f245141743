//! Compares Starling with MongoDB on lookups of one key by a secondary index.

use std::path::Path;

use super::reads::Reads;
use super::requests::Access;
use super::{Index, dataset, ready_mongodb, ready_plain};
use crate::args::RunArgs;
use crate::failed_parts::FailedParts;
use crate::page::Section;
use crate::report::grouped;
use crate::samples::RATE;
use crate::systems::{MongoDb, Peer as _};

const CLUSTER_SIZES: [usize; 2] = [3, 9];

/// One Starling cluster runs at a time, and takes turns with the same MongoDB replica set.
pub async fn measure(args: &RunArgs, dir: &Path, parts: &FailedParts) -> anyhow::Result<Section> {
    let data = dataset(args);
    let mongodb = ready_mongodb(dir, Index::Email, &data, parts).await;
    let (mut reads, mut pairs) = (Reads::new(args, &data, parts), Vec::new());
    for nodes in CLUSTER_SIZES {
        let (label, reference) = (format!("Starling, {nodes} nodes"), format!("MongoDB, beside {nodes} nodes"));
        let Some(cluster) = parts.check(&label, ready_plain(nodes, Index::Email, &data).await) else { continue };
        for round in 0..=args.load.rounds {
            reads.turn(round, &cluster, Access::ByEmail, &label).await;
            if let Some(mongodb) = &mongodb {
                reads.turn(round, mongodb, Access::ByEmail, &reference).await;
            }
        }
        pairs.push((label, reference));
    }
    let text = format!(
        "Each request finds one of {} documents by an index on its e-mail address, with a limit of 1. Starling asks a \
         majority of each partition's replicas, and more nodes bring more cache but no more cores here. MongoDB \
         always has three servers, and reads only the primary. {} {}",
        grouped(data.keys),
        MongoDb::note(),
        reads.report(RATE, "ops/s ÷ MongoDB's", &pairs),
    );
    Ok(Section { text, chart: None })
}
