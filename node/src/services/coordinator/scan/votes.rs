//! Reads a step of a scan of strict keys as a [range](starling_core::range) does. One primary sends its objects, and
//! another sends its fingerprints. Both send their votes, which prove that most states are chosen (R25).

use futures::FutureExt as _;
use starling_core::object::Object;
use starling_core::paging::Reach;
use starling_core::range::{Copies, Detail, ReplicaPage, Reply, SparsePage, Step, StepEnd, compare};
use starling_core::strict::{Involvement, Register, Survey};
use starling_proto::hello::Features;
use starling_proto::scan::{ScanPosition, ScanVotes, key_after};
use starling_storage::store::scans::{ScanStep, Scanned};

use super::ScanRead;
use crate::services::coordinator::paging::{StepError, StepReply};

/// The records that the first step of a page asks for, when their size is still unknown.
const FIRST_RECORDS: usize = 32;
/// With more unproven keys than this, asking all primaries costs less than reading each key by itself.
const MAX_UNPROVEN: usize = 16;

/// What the steps of a page have learned.
pub(super) struct Votes {
    /// About as many records as fit into a reply with objects. A step asks for no more, because further fingerprints
    /// would have no object to be compared with.
    reply_records: usize,
    /// The mean size of the last step's records. A step uses it to avoid reading records that do not fit into the page.
    record_bytes: Option<usize>,
    /// Set once a primary has lacked many votes. A new or rebuilt primary has copies, but has not voted for them.
    asks_all: bool,
}

impl Default for Votes {
    fn default() -> Votes {
        Votes { reply_records: usize::MAX, record_bytes: None, asks_all: false }
    }
}

impl Votes {
    fn limit(&self, step: &ScanStep) -> usize {
        let fitting = self.record_bytes.map_or(FIRST_RECORDS, |bytes| step.bytes / bytes + FIRST_RECORDS / 4);
        step.records.min(self.reply_records).min(fitting)
    }

    fn note_sizes(&mut self, scanned: &Scanned) {
        let bytes: usize = scanned.records.iter().map(|(key, object)| key.len() + object.weight()).sum();
        self.record_bytes = bytes.checked_div(scanned.records.len()).map(|mean| mean.max(1)).or(self.record_bytes);
    }
}

impl StepReply for ReplicaPage {}

impl ScanRead<'_> {
    pub(super) fn reads_votes(&self, step: &ScanStep) -> bool {
        step.bucket.properties().uses_paxos()
            && self.ahead.wanted(step).is_none()
            && !self.ahead.is_listed(step.partition)
            && self.node.cluster.all_members_have(Features::BULK_BACKUPS)
    }

    pub(super) async fn voted_records(&mut self, step: &ScanStep) -> Result<Scanned, StepError> {
        let limit = self.votes.limit(step);
        let mut compared = self.compare_votes(step, limit).await?;
        let unproven = compared.keys.iter().filter(|(_, copies)| matches!(copies, Copies::Unsettled(_))).count();
        if unproven > MAX_UNPROVEN && !self.votes.asks_all {
            self.votes.asks_all = true;
            compared = self.compare_votes(step, limit).await?;
        }
        let Step { keys, end, .. } = compared;
        let next = keys.last().filter(|_| end != StepEnd::EndOfSpan).map(|(last, _)| key_after(last));
        if next.is_some() && keys.len() < limit {
            self.votes.reply_records = keys.len();
        }
        let now = self.node.cluster.expiry_time().now;
        // Only a Paxos round decides that a value has expired, and a scan has to wait for an intent (R50).
        let is_final =
            |object: &Object| !Register::has_expired(object, now) && Involvement::of(object) != Involvement::Intent;
        let keys = keys.into_iter().map(|(key, copies)| match copies {
            Copies::Agreed(object) if is_final(&object) => (key, Some(object)),
            Copies::Agreed(_) | Copies::Unsettled(_) => (key, None),
        });
        let rest = Scanned { next, ..Scanned::default() };
        let scanned = self.node.scan_chosen(&self.request, step, keys.collect(), rest).await?;
        self.admit_first(&scanned)?;
        self.votes.note_sizes(&scanned);
        self.ahead.note_step(step, &scanned);
        Ok(scanned)
    }

    async fn compare_votes(&mut self, step: &ScanStep, limit: usize) -> Result<Step, StepError> {
        let ScanRead { node, request, state, votes, .. } = self;
        let layout = request.ring.read();
        let copies = layout.replicas_of(&step.bucket);
        let reach = if votes.asks_all { Reach::AllMembers { needed: copies.majority().into() } } else { Reach::Query };
        let scope = node.scope_of(&request.ring, &step.bucket, step.partition..=step.partition, reach);
        let scan = ScanVotes {
            epoch: request.ring.epoch(),
            bucket: step.bucket.clone(),
            prefix: step.prefix.clone(),
            from: ScanPosition { partition: step.partition, key: step.from.clone() },
            limit,
            detail: if step.values { Detail::Object } else { Detail::Outline },
        };
        let gathered = node
            .gather(request, &scope, state, &|replica, ask, _| {
                let detail = if ask.is_source { scan.detail } else { Detail::Nothing };
                replica.scan_votes(ScanVotes { detail, ..scan.clone() }).boxed()
            })
            .await;
        let replies = gathered.covered()?.into_iter().map(|(ask, sent)| Reply {
            node: ask.node,
            is_primary: true,
            page: SparsePage { sent, ..SparsePage::default() },
        });
        let survey = Survey::of_read_from(layout.primaries(step.partition, copies).collect());
        Ok(compare(replies.collect(), Default::default(), Some(&survey)))
    }
}
