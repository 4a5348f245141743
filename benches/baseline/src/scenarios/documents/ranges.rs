//! Compares Starling with MongoDB on range reads in both directions.

use std::path::Path;

use starling_core::name::BucketType;
use starling_core::range::Direction;

use super::reads::Reads;
use super::requests::Access;
use super::{GROUP_SIZE, Index, NEIGHBOURS, dataset, ready_mongodb, ready_ordered};
use crate::args::RunArgs;
use crate::failed_parts::FailedParts;
use crate::page::Section;
use crate::report::grouped;
use crate::samples::RATE;
use crate::systems::{MongoDb, Peer as _};

const DIRECTIONS: [(&str, Direction); 2] = [("ascending", Direction::Ascending), ("descending", Direction::Descending)];

pub async fn measure(args: &RunArgs, dir: &Path, parts: &FailedParts) -> anyhow::Result<Section> {
    let data = dataset(args);
    let clusters = [
        ("ordered", ready_ordered(BucketType::Ordered, &data).await?),
        ("ordered-strict", ready_ordered(BucketType::OrderedStrict, &data).await?),
    ];
    let mongodb = ready_mongodb(dir, Index::None, &data, parts).await;
    let (mut reads, mut pairs) = (Reads::new(args, &data, parts), Vec::new());
    for round in 0..=args.load.rounds {
        // Both directions read the same data, so one direction is enough to fill the caches.
        for (order, direction) in DIRECTIONS.into_iter().skip(usize::from(round == 0)) {
            let access = Access::Neighbours(direction);
            for (name, cluster) in &clusters {
                reads.turn(round, cluster, access, &format!("{order}, {name}")).await;
            }
            if let Some(mongodb) = &mongodb {
                reads.turn(round, mongodb, access, &format!("{order}, MongoDB")).await;
            }
        }
    }
    for (order, _) in DIRECTIONS {
        pairs.extend(clusters.iter().map(|(name, _)| (format!("{order}, {name}"), format!("{order}, MongoDB"))));
    }
    let text = format!(
        "Each request reads {NEIGHBOURS} neighbouring documents out of {}, which are in groups of {}. Starling reads a \
         range at `r=quorum`. MongoDB runs one `find` on its `_id` index, and reads only the primary. {} {}",
        grouped(data.keys),
        grouped(GROUP_SIZE),
        MongoDb::note(),
        reads.report(RATE, "ops/s ÷ MongoDB's", &pairs),
    );
    Ok(Section { text, chart: None })
}
