//! One cluster over three regions, beside etcd: latencies, the loss of a region, and keys that several regions write.

mod contention;
mod latencies;
mod outages;
mod workers;

use std::path::Path;

use starling_proto::zone_delays::ZoneDelays;

use crate::args::LoadArgs;
use crate::page::Section;
use crate::systems::{Etcd, Peer as _};

const EVEN: &str = "80ms";
const UNEVEN: &str = "10ms,70ms,80ms";

pub async fn measure(args: &LoadArgs, data: &Path) -> anyhow::Result<Section> {
    if Etcd::version().is_none() {
        return Ok(Section { text: Etcd::note(), chart: None });
    }
    let delays: [ZoneDelays; 2] = [EVEN.parse()?, UNEVEN.parse()?];
    let parts = [
        latencies::measure(args, data, &delays).await?,
        outages::measure(data, &delays).await?,
        contention::measure(args, &delays).await?,
        Etcd::note(),
    ];
    Ok(Section { text: parts.join("\n"), chart: None })
}
