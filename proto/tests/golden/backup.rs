//! The messages of backups: many feeds at once, scans with votes, and cuts.

use std::time::Duration;

use starling_core::cut::{Cut, CutId};
use starling_core::feed::{LogGap, LogPage, LogPosition, Selection};
use starling_core::ids::DirectoryId;
use starling_core::options::NoOptions;
use starling_core::range::{Detail, ReplicaPage};
use starling_core::ring::Epoch;
use starling_core::token::Partition;
use starling_core::wall::WallTime;
use starling_proto::cut::{CutStatus, LogEnds};
use starling_proto::feed::{Before, FeedRequest, FeedsPage, FeedsRequest, ReadLogs};
use starling_proto::peer::{PeerServiceRequest as Request, PeerServiceResponse as Response};
use starling_proto::scan::{ScanPosition, ScanVotes};

use crate::examples::{bucket, bytes, text};

pub const CUT: Cut = Cut { id: CutId(9), opened: WallTime(8), epoch: Epoch(3), is_open: true };
const POSITION: LogPosition = LogPosition { run: 2, number: 7 };

pub fn ends() -> LogEnds {
    LogEnds { epoch: Epoch(3), positions: [(DirectoryId(5), POSITION)].into() }
}

pub fn feeds() -> FeedsRequest {
    FeedsRequest { feeds: vec![FeedRequest::new(bucket())], until: Some(ends()), options: NoOptions {} }
}

pub fn pages() -> Vec<Option<FeedsPage>> {
    let befores = vec![Before { key: bytes("k"), cut: CUT.id, siblings: Vec::new() }];
    let lag = Duration::from_secs(4);
    vec![None, Some(FeedsPage { befores, cursor: text(), is_drained: true, lag, ..FeedsPage::default() })]
}

pub fn peer_calls() -> [(Request, Response); 4] {
    let selection = Selection { bucket: bucket(), prefix: bytes("p"), first: Partition(1), last: Partition(6) };
    let read = ReadLogs { epoch: Epoch(3), readers: vec![(selection, POSITION)], limit: 5 };
    let logs = vec![Ok(LogPage { next: POSITION, ..LogPage::default() }), Err(LogGap::Trimmed)];
    let from = ScanPosition { partition: Partition(4), key: bytes("k") };
    let scan =
        ScanVotes { epoch: Epoch(3), bucket: bucket(), prefix: bytes("p"), from, limit: 5, detail: Detail::Object };
    let status =
        CutStatus { open: Some(CUT.id), has_seen_transactions: true, has_all_records: false, log_end: POSITION };
    [
        (Request::ReadLogs { request: read.into() }, Response::ReadLogs(Ok(logs).into())),
        (Request::ScanVotes { request: scan.into() }, Response::ScanVotes(Ok(ReplicaPage::default()).into())),
        (Request::LearnCut { request: (Epoch(3), CUT).into() }, Response::LearnCut(Ok(status).into())),
        (Request::CutStatus { request: Epoch(3).into() }, Response::CutStatus(Ok(status).into())),
    ]
}
