//! Formats messages and disk changes for the transcript.

mod indexes;
mod transactions;

use starling_core::condition::Condition;
use starling_core::datatype::UpdateAttempt;
use starling_core::name::ObjectKey;
use starling_core::range::{RangeRecord, ReplicaPage};
use starling_core::report::Role;
use starling_core::strict::{Ballot, Declined, Prepare};
use starling_proto::data::{DataServiceRequest, DataServiceResponse, GetReply, PutReply, PutRequest, SiblingView, Ttl};
use starling_proto::hello::{Hello, HelloRefused};
use starling_proto::peer::{Content, GcStep, PeerError, PeerServiceRequest, PeerServiceResponse, Store};
use starling_proto::range::{RangePage, RangeRequest, ReadRange};
use starling_proto::scan::{ScanEntry, ScanPage, ScanPosition};
use starling_proto::strict::{Command, Decision};
use starling_storage::{engine::Change, inspect};

use crate::message_decoder::Body;
use crate::names::{self, Names};

/// A record that was synced or deleted.
pub fn synced(names: &Names, change: &Change) -> String {
    let Some(value) = &change.value else {
        let place = inspect::record_place(&change.key).expect("nodes write valid keys");
        return format!("dropped {}", names::key(&place.key));
    };
    let record = inspect::record(&change.key, value).expect("nodes write valid records");
    let targets: Vec<String> = record.hints_for.iter().map(|node| names.node(*node)).collect();
    let hint = if targets.is_empty() { String::new() } else { format!(", to be confirmed by {}", targets.join(" ")) };
    let is_vote = record.options.vote.is_some_and(|vote| vote.ballot == Ballot::of(&record.object));
    let vote = if is_vote { ", as a vote" } else { "" };
    format!("synced {} = {}{vote}{hint}", names::key(&record.place.key), names.object(&record.object))
}

pub enum Detail {
    Main(String),
    /// Printed only with `--trace all`.
    Verbose(String),
}

pub struct MessageDescriber<'a> {
    pub names: &'a Names,
    /// The keys that the call is about.
    pub keys: &'a [String],
}

impl MessageDescriber<'_> {
    /// Describes a message. Returns `None` for messages that are never printed.
    pub fn describe(&self, body: &Body) -> Option<Detail> {
        match body {
            Body::PeerRequest(request) => self.peer_request(request).map(Detail::Main),
            Body::PeerResponse(response) => self.peer_response(response).map(Detail::Main),
            Body::ClientRequest(request) => client_request(request).map(Detail::Main),
            Body::ClientResponse(response) => self.client_response(response).map(Detail::Main),
            Body::Cancelled if self.keys.is_empty() => Some(Detail::Verbose("no longer waits".to_owned())),
            Body::Cancelled => Some(Detail::Main(format!("no longer waits for {}", self.keys()))),
            Body::Rejected(reason) => Some(Detail::Main(format!("rejects the call for {}: {reason}", self.keys()))),
            Body::Hello { hello, .. } => Some(Detail::Verbose(describe_hello(hello))),
            Body::HelloReply { reply: Ok(_), .. } => Some(Detail::Verbose("accepts the connection".to_owned())),
            Body::HelloReply { reply: Err(reason), .. } => {
                let text = format!("refuses the connection: {reason}");
                // This refusal is expected until the cluster has been created.
                let is_expected = *reason == HelloRefused::OtherCluster(None);
                Some(if is_expected { Detail::Verbose(text) } else { Detail::Main(text) })
            }
            Body::ControlRequest(request) => Some(Detail::Verbose(format!("{request:?}"))),
            Body::ControlResponse => None,
        }
    }

    fn keys(&self) -> String {
        self.keys.join(", ")
    }

    fn peer_request(&self, request: &PeerServiceRequest) -> Option<String> {
        match request {
            PeerServiceRequest::Read { request } => {
                let part = if request.body.digest_only { "the clock of " } else { "" };
                Some(format!("read {part}{}", names::key(&request.body.key)))
            }
            PeerServiceRequest::Store { request } => Some(self.store(&request.body)),
            PeerServiceRequest::GcStep { request } => Some(gc_step(&request.body)),
            PeerServiceRequest::Forward { request } => Some(format!("forwards: {}", put(&request.body))),
            PeerServiceRequest::Offer { request } => {
                let hints = request.body.hints.iter();
                let hints = hints.map(|(key, clock)| format!("{} {}", names::key(key), self.names.clock(clock)));
                Some(format!("offers {}", hints.collect::<Vec<String>>().join(", ")))
            }
            PeerServiceRequest::Fetch { request } => Some(format!("fetches {}", list(&request.body.keys))),
            PeerServiceRequest::StrictRead { request } => Some(match request.body.prepare.and_then(Prepare::promise) {
                Some(ballot) => format!("prepare {} for {}", self.keys(), names::ballot(ballot)),
                None => format!("read {}", self.keys()),
            }),
            PeerServiceRequest::StrictAccept { request } => {
                Some(format!("accept {} = {}", self.keys(), self.names.object(&request.body.object)))
            }
            PeerServiceRequest::StrictPropose { request } => Some(match &request.body.command {
                Command::Read => format!("forwards: get {}", self.keys()),
                Command::WriteBack => format!("forwards: write back {}", self.keys()),
                Command::ReadAfter(attempt) => {
                    format!("forwards: get {} after {}", self.keys(), names::attempt(*attempt))
                }
                Command::Step { step, .. } => format!("forwards for {}: {}", self.keys(), transactions::step(step)),
                Command::Write(write) => {
                    format!("forwards: put {}, request {}", self.keys(), names::request(write.request))
                }
            }),
            PeerServiceRequest::Inspect { request } => {
                let fence = if request.body.fence.is_some() { ", with a raised fence" } else { "" };
                Some(format!("surveys {}{fence}", self.keys()))
            }
            PeerServiceRequest::ReadRange { request } => {
                let ReadRange { span, limit, .. } = &request.body;
                Some(format!("read up to {limit} keys of {} in {span:?}", self.keys()))
            }
            PeerServiceRequest::ReadIndex { request } => {
                Some(format!("read up to {} index entries of {}", request.body.limit, self.keys()))
            }
            PeerServiceRequest::IsCoordinating { request } => {
                Some(format!("asks whether {} is running", names::attempt(request.body)))
            }
            PeerServiceRequest::List { .. }
            | PeerServiceRequest::LearnIndexes { .. }
            | PeerServiceRequest::ReadCatalog { .. }
            | PeerServiceRequest::ReadRetained { .. }
            | PeerServiceRequest::ReadTables { .. }
            | PeerServiceRequest::LearnTable { .. }
            | PeerServiceRequest::HasNoItemCommits { .. }
            | PeerServiceRequest::Recall { .. }
            | PeerServiceRequest::ReadLogs { .. }
            | PeerServiceRequest::ScanVotes { .. }
            | PeerServiceRequest::LearnCut { .. }
            | PeerServiceRequest::CutStatus { .. }
            | PeerServiceRequest::LayoutLog { .. }
            | PeerServiceRequest::AbandonRound { .. }
            | PeerServiceRequest::ExchangeWatermarks { .. }
            | PeerServiceRequest::CheckWatermark { .. }
            | PeerServiceRequest::LinkedSums { .. }
            | PeerServiceRequest::IsNewest { .. }
            | PeerServiceRequest::RaiseFence { .. }
            | PeerServiceRequest::Abstains { .. }
            | PeerServiceRequest::Buckets { .. }
            | PeerServiceRequest::Clock { .. }
            | PeerServiceRequest::Prepare { .. }
            | PeerServiceRequest::Accept { .. }
            | PeerServiceRequest::Progress { .. }
            | PeerServiceRequest::Pull { .. }
            | PeerServiceRequest::Compare { .. }
            | PeerServiceRequest::ReadMany { .. }
            | PeerServiceRequest::StoreMany { .. }
            | PeerServiceRequest::ForwardMany { .. }
            | PeerServiceRequest::LogEnd { .. }
            | PeerServiceRequest::ReadLog { .. }
            | PeerServiceRequest::AwaitLog { .. }
            | PeerServiceRequest::GcFences { .. } => None,
        }
    }

    fn store(&self, store: &Store) -> String {
        let role = match store.role {
            Role::Primary => String::new(),
            Role::Fallback { stands_in_for } => format!(", as fallback for {}", self.names.node(stands_in_for)),
        };
        format!("store {} = {}{role}", names::key(&store.key), self.names.object(&store.object))
    }

    fn peer_response(&self, response: &PeerServiceResponse) -> Option<String> {
        let keys = self.keys();
        Some(match response {
            PeerServiceResponse::Read(reply) => match reply.body.as_ref().map(|reply| &reply.content) {
                Ok(Some(Content::Object(object))) => format!("has {keys} = {}", self.names.object(object)),
                Ok(Some(Content::Fingerprint(print))) => format!("has {keys} with the fingerprint {:016x}", print.0),
                Ok(Some(Content::Digest(clock))) => format!("has {keys} at {}", self.names.clock(clock)),
                Ok(None) => format!("has no {keys}"),
                Err(error) => format!("cannot read {keys}: {error}"),
            },
            PeerServiceResponse::Store(reply) => match &reply.body {
                Ok(()) => match reply.options.is_unopposed {
                    None => format!("stored {keys}"),
                    Some(true) => format!("stored {keys}, and sees no rival"),
                    Some(false) => format!("stored {keys}, and sees a rival"),
                },
                Err(error) => format!("did not store {keys}: {error}"),
            },
            PeerServiceResponse::GcStep(reply) => match &reply.body {
                Ok(accepted) => format!("accepts this for [{}]", list(accepted)),
                Err(error) => format!("does not accept this for {keys}: {error}"),
            },
            PeerServiceResponse::Forward(reply) => match &reply.body {
                Ok(_) => format!("wrote {keys}"),
                Err(error) => format!("{keys}: {error}"),
            },
            PeerServiceResponse::Offer(reply) => match &reply.body {
                Ok(reply) => self.offer_reply(&reply.wanted),
                Err(error) => format!("refuses the offer: {error}"),
            },
            PeerServiceResponse::Fetch(reply) => match &reply.body {
                Ok(_) => format!("sends its copies of {keys}"),
                Err(error) => format!("does not send {keys}: {error}"),
            },
            PeerServiceResponse::StrictRead(reply) => {
                self.vote(&reply.body, |held| format!("has {keys} at {}", names::ballot(held.ballot)))
            }
            PeerServiceResponse::StrictAccept(reply) => self.vote(&reply.body, |()| format!("accepted {keys}")),
            PeerServiceResponse::StrictPropose(reply) => match reply.body.as_ref().map(|decided| &decided.decision) {
                Ok(Decision::Read(object)) => format!("decided {keys} = {}", self.names.object(object)),
                Ok(Decision::Step(reply)) => format!("decided {keys}: {reply:?}"),
                Ok(Decision::Blocked { obstacle, .. }) => format!("{keys} is blocked by {}", names::obstacle(obstacle)),
                Ok(Decision::Write(applied) | Decision::Output(applied, _)) => {
                    format!("decided {keys}: {:?}", applied.outcome)
                }
                Err(error) => format!("{keys}: {error}"),
            },
            PeerServiceResponse::Inspect(reply) => match &reply.body {
                Ok(holdings) => format!("holds {holdings:?} of {keys}"),
                Err(error) => format!("refuses the survey of {keys}: {error}"),
            },
            PeerServiceResponse::ReadRange(reply) => match &reply.body {
                Ok(page) => self.replica_page(page),
                Err(error) => format!("cannot read the range of {keys}: {error}"),
            },
            PeerServiceResponse::ReadIndex(reply) => match &reply.body {
                Ok(entries) => indexes::node_entries(&self.keys(), entries),
                Err(error) => format!("cannot read the index of {keys}: {error}"),
            },
            PeerServiceResponse::IsCoordinating(reply) => format!("the attempt is running: {:?}", reply.body),
            PeerServiceResponse::List(_)
            | PeerServiceResponse::LearnIndexes(_)
            | PeerServiceResponse::ReadCatalog(_)
            | PeerServiceResponse::ReadRetained(_)
            | PeerServiceResponse::ReadTables(_)
            | PeerServiceResponse::LearnTable(_)
            | PeerServiceResponse::HasNoItemCommits(_)
            | PeerServiceResponse::Recall(_)
            | PeerServiceResponse::ReadLogs(_)
            | PeerServiceResponse::ScanVotes(_)
            | PeerServiceResponse::LearnCut(_)
            | PeerServiceResponse::CutStatus(_)
            | PeerServiceResponse::LayoutLog(_)
            | PeerServiceResponse::AbandonRound(_)
            | PeerServiceResponse::ExchangeWatermarks(_)
            | PeerServiceResponse::CheckWatermark(_)
            | PeerServiceResponse::LinkedSums(_)
            | PeerServiceResponse::IsNewest(_)
            | PeerServiceResponse::RaiseFence(_)
            | PeerServiceResponse::Abstains(_)
            | PeerServiceResponse::Buckets(_)
            | PeerServiceResponse::Clock(_)
            | PeerServiceResponse::Prepare(_)
            | PeerServiceResponse::Accept(_)
            | PeerServiceResponse::Progress(_)
            | PeerServiceResponse::Pull(_)
            | PeerServiceResponse::Compare(_)
            | PeerServiceResponse::ReadMany(_)
            | PeerServiceResponse::StoreMany(_)
            | PeerServiceResponse::ForwardMany(_)
            | PeerServiceResponse::LogEnd(_)
            | PeerServiceResponse::ReadLog(_)
            | PeerServiceResponse::AwaitLog(_)
            | PeerServiceResponse::GcFences(_) => return None,
        })
    }

    fn replica_page(&self, page: &ReplicaPage) -> String {
        let bucket = self.keys();
        let record = |RangeRecord { key, fingerprint, .. }: &RangeRecord| {
            format!("{bucket}/{} with the fingerprint {:016x}", key.escape_ascii(), fingerprint.0)
        };
        let records: Vec<String> = page.records.iter().map(record).collect();
        format!("has [{}]{}", records.join(", "), if page.has_more { ", and may have more" } else { "" })
    }

    fn vote<T>(&self, reply: &Result<Result<T, Declined>, PeerError>, agreed: impl FnOnce(&T) -> String) -> String {
        let reason = match reply {
            Ok(Ok(reply)) => return agreed(reply),
            Ok(Err(Declined::Overtaken(by))) => format!("overtaken by {}", names::ballot(*by)),
            Ok(Err(Declined::Collected(_))) => "a round of tombstone GC has ended".to_owned(),
            Ok(Err(Declined::Closed)) => "the partition is closed".to_owned(),
            Ok(Err(Declined::Failed(failure))) => failure.to_string(),
            Err(error) => error.to_string(),
        };
        format!("declines {}: {reason}", self.keys())
    }

    fn offer_reply(&self, wanted: &[bool]) -> String {
        let wanted = self.keys.iter().zip(wanted).filter(|(_, is_wanted)| **is_wanted).map(|(key, _)| key.as_str());
        let wanted: Vec<&str> = wanted.collect();
        if wanted.is_empty() { format!("has {} already", self.keys()) } else { format!("wants {}", wanted.join(", ")) }
    }

    fn client_response(&self, response: &DataServiceResponse) -> Option<String> {
        match response {
            DataServiceResponse::Get(Ok(reply)) => Some(self.get_reply(reply)),
            DataServiceResponse::Put(Ok(reply)) => Some(self.put_reply(reply)),
            DataServiceResponse::Scan(Ok(page)) => Some(self.scan_page(page)),
            DataServiceResponse::Range(Ok(page)) => Some(self.range_page(page)),
            DataServiceResponse::Query(Ok(page)) => {
                Some(self.entries(&page.found.entries) + &indexes::page_end(&self.keys(), page))
            }
            DataServiceResponse::Transact(Ok(outcome)) => Some(format!("{}: {:?}", self.keys(), outcome.body)),
            DataServiceResponse::Snapshot(Ok(replies)) => {
                let found: Vec<String> = replies.body.iter().map(|reply| values(&reply.siblings)).collect();
                Some(format!("found {} = {}", self.keys(), found.join(", ")))
            }
            DataServiceResponse::Get(Err(error))
            | DataServiceResponse::Transact(Err(error))
            | DataServiceResponse::Snapshot(Err(error))
            | DataServiceResponse::Put(Err(error))
            | DataServiceResponse::Range(Err(error))
            | DataServiceResponse::Query(Err(error))
            | DataServiceResponse::Scan(Err(error)) => Some(format!("{}: {error}", self.keys())),
            DataServiceResponse::Keys(_)
            | DataServiceResponse::Buckets(_)
            | DataServiceResponse::Dynamodb(_)
            | DataServiceResponse::Locate(_)
            | DataServiceResponse::GetMany(_)
            | DataServiceResponse::PutMany(_)
            | DataServiceResponse::Feed(_)
            | DataServiceResponse::Feeds(_)
            | DataServiceResponse::Indexes(_)
            | DataServiceResponse::Layout(_) => None,
        }
    }

    fn get_reply(&self, reply: &GetReply) -> String {
        format!("found {} = {} {}", self.keys(), values(&reply.siblings), self.names.clock(&reply.clock))
    }

    fn scan_page(&self, page: &ScanPage) -> String {
        let next =
            page.next.as_ref().map_or_else(|| "ends".to_owned(), |next| format!("continues at {}", position(next)));
        format!("{}the scan of {} {next}", self.entries(&page.entries), self.keys())
    }

    fn range_page(&self, page: &RangePage) -> String {
        let next = page.next.as_ref().map(|last| format!("continues after {}", last.escape_ascii()));
        format!("{}the range of {} {}", self.entries(&page.entries), self.keys(), next.as_deref().unwrap_or("ends"))
    }

    fn entries(&self, entries: &[ScanEntry]) -> String {
        let bucket = self.keys();
        let entry = |entry: &ScanEntry| {
            let clock = entry.clock.as_ref().map(|clock| self.names.clock(clock)).unwrap_or_default();
            format!("{bucket}/{} = {} {clock}; ", entry.key.escape_ascii(), values(&entry.siblings))
        };
        entries.iter().map(entry).collect()
    }

    fn put_reply(&self, reply: &PutReply) -> String {
        let repeated = if reply.repeated { ", written by an earlier attempt" } else { "" };
        format!("acknowledged {}, {} live{repeated}", self.keys(), reply.siblings)
    }
}

fn values(siblings: &[SiblingView]) -> String {
    let values: Vec<_> = siblings.iter().map(|sibling| String::from_utf8_lossy(&sibling.value)).collect();
    format!("[{}]", values.join(", "))
}

fn position(position: &ScanPosition) -> String {
    format!("key \"{}\" of partition {}", position.key.escape_ascii(), position.partition)
}

fn list<'a>(keys: impl IntoIterator<Item = &'a ObjectKey>) -> String {
    keys.into_iter().map(names::key).collect::<Vec<String>>().join(", ")
}

fn describe_hello(hello: &Hello) -> String {
    match &hello.from {
        Some(from) => format!("opens a {:?} connection, in run {} of its directory", hello.class, from.run.counter),
        None => format!("opens a {:?} connection", hello.class),
    }
}

fn gc_step(step: &GcStep) -> String {
    match step {
        GcStep::Ask(round) => format!(
            "asks to delete tombstones (round {} of partition {}): {}",
            round.id.number,
            round.id.partition,
            list(round.tombstones.keys())
        ),
        GcStep::Mark { id, keys } => format!("marks tombstones for deletion (round {}): {}", id.number, list(keys)),
        GcStep::End { id, keys } => format!("ends round {} and deletes tombstones: {}", id.number, list(keys)),
    }
}

fn client_request(request: &DataServiceRequest) -> Option<String> {
    match request {
        DataServiceRequest::Get { request } => {
            let wait = if request.wait_for_repair { ", and waits for the repair" } else { "" };
            Some(format!("get {} r={} pr={}{wait}", names::key(&request.key), request.r, request.pr))
        }
        DataServiceRequest::Put { request } => Some(format!("{}{}", put(request), ttl(request.ttl))),
        DataServiceRequest::Scan { request } => {
            Some(format!("scan {} from {}, up to {} keys", request.bucket, position(&request.from), request.limit))
        }
        DataServiceRequest::Query { request } => Some(indexes::query(request)),
        DataServiceRequest::Range { request: RangeRequest { bucket, range, limit, r, pr, .. } } => {
            Some(format!("range of {bucket}, up to {limit} keys, r={r} pr={pr}: {range:?}"))
        }
        DataServiceRequest::Transact { request } => Some(transactions::request(request)),
        DataServiceRequest::Snapshot { request } => Some(format!("snapshot of {}", list(&request.keys))),
        DataServiceRequest::Keys { .. }
        | DataServiceRequest::Buckets { .. }
        | DataServiceRequest::Dynamodb { .. }
        | DataServiceRequest::Locate { .. }
        | DataServiceRequest::GetMany { .. }
        | DataServiceRequest::PutMany { .. }
        | DataServiceRequest::Feed { .. }
        | DataServiceRequest::Feeds { .. }
        | DataServiceRequest::Indexes { .. }
        | DataServiceRequest::Layout { .. } => None,
    }
}

fn put(put: &PutRequest) -> String {
    let context = if put.context.is_some() { "with a context" } else { "without a context" };
    let operation = put.options.operation.as_ref().map(|operation| format!("{operation:?}"));
    let (key, value) = (names::key(&put.key), operation.unwrap_or_else(|| names::value(&put.value)));
    let attempt = if put.options.first_attempt { ", first attempt" } else { "" };
    let condition = match put.condition {
        None => "",
        Some(Condition::Absent) => ", if absent",
        Some(Condition::Unchanged) => ", if unchanged",
    };
    let verb = match put.options.update {
        None => "put",
        Some(UpdateAttempt::Apply) => "update",
        Some(UpdateAttempt::Confirm) => "confirm",
    };
    format!(
        "{verb} {key} = {value}, {context}, w={} pw={}, request {}{condition}{attempt}",
        put.w,
        put.pw,
        names::request(put.request_id)
    )
}

fn ttl(ttl: Ttl) -> String {
    match ttl {
        Ttl::BucketDefault => String::new(),
        Ttl::Never => ", never expires".to_owned(),
        Ttl::Keep => ", expires like the present value".to_owned(),
        Ttl::For(lifetime) => format!(", expires after {lifetime:?}"),
    }
}
