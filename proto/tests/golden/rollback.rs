//! The messages about watermarks. Their lines are in `control.golden` and `peer.golden`.

use starling_core::ids::{ClusterId, DirectoryId, Run};
use starling_core::region::RegionId;
use starling_core::ring::Epoch;
use starling_core::rollback::{Audit, RegionRecord, Watermark, WatermarkCheck};
use starling_proto::control::call;
use starling_proto::peer::{PeerServiceRequest as Request, PeerServiceResponse as Response};
use starling_proto::rollback::{Audited, Exchange, Exchanged, Watermarks};

use crate::control_calls::Examples;

const RUN: Run = Run { directory: DirectoryId(2), counter: 3, nonce: 4 };
const SEEN: Watermark = Watermark { run: RUN, commits: 5 };

pub fn peer_calls() -> Vec<(Request, Response)> {
    let watermarks = Watermarks { of_sender: Some(SEEN), of_receiver: None };
    let exchanged = Exchanged { watermarks, met_runs: vec![RUN], regions: vec![(ClusterId(10), Epoch(6), record())] };
    vec![
        (
            Request::ExchangeWatermarks { request: Exchange { run: RUN, watermarks, wants_regions: true }.into() },
            Response::ExchangeWatermarks(Ok(exchanged).into()),
        ),
        (
            Request::CheckWatermark { request: Some(SEEN).into() },
            Response::CheckWatermark(Ok(WatermarkCheck::Kept(Some(SEEN))).into()),
        ),
    ]
}

pub fn add_link_call(calls: &mut Examples) {
    let from = RegionId { origin: ClusterId(10), cluster: ClusterId(11) };
    let audited =
        Audited { audit: Audit::OldCopies(vec!["n1".parse().unwrap()]), present: vec![SEEN], of_caller: record() };
    calls.add(&call::link_audit(from, vec![SEEN], [DirectoryId(6)].into()), &Ok(audited));
}

fn record() -> RegionRecord {
    RegionRecord { watermarks: vec![SEEN], is_rolled_back: true }
}
