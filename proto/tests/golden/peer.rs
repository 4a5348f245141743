//! The peer service. Its lines are in `peer.golden`, except for the steps of tombstone GC.

use std::collections::BTreeSet;
use std::time::Duration;

use starling_core::codec;
use starling_core::feed::{LogGap, LogItem, LogPage, LogPosition, Selection};
use starling_core::get::ReplicaState;
use starling_core::ids::DirectoryId;
use starling_core::layout::LayoutVersion;
use starling_core::report::Role;
use starling_core::ring::{Epoch, LogDecree};
use starling_core::settings::{Changes, Settings};
use starling_core::token::Partition;
use starling_core::tombstone_gc::{GcFence, Round, RoundId};
use starling_core::transition::Progress;
use starling_core::tree::{Answer, Branch, Fingerprint, Position, ReplicationClass, Sum};
use starling_core::wall::WallTime;
use starling_proto::data::Ttl;
use starling_proto::feed::{LogEnd, LogEndReply, ReadLog};
use starling_proto::peer::{
    Accept, BranchSum, Compare, Content, Fetch, Fetched, GcStep, List, ListReply, Offer, OfferReply, PeerError,
    PeerServiceRequest as Request, PeerServiceResponse as Response, Prepare, PullPage, PulledPage, Read, ReadReply,
    Store,
};

use crate::examples::{ballot, bucket, bytes, clock, conditional, key, object, put, written};
use crate::region;
use crate::strict;
use crate::table::{Table, every};

pub fn add_gc_steps(table: &mut Table) {
    let (id, keys) = (round().id, BTreeSet::from([key()]));
    table.heading("Reap");
    every!(table, GcStep {
        Ask => GcStep::Ask(round()),
        Mark => GcStep::Mark { id, keys: keys.clone() },
        End => GcStep::End { id, keys },
    });
}

/// The methods from `Read` to `GcStep` in wire order, followed by a digest read and a conditional forward.
fn calls() -> Vec<(Request, Response)> {
    macro_rules! call {
        ($method:ident, $request:expr, $reply:expr) => {
            (Request::$method { request: $request.into() }, Response::$method($reply.into()))
        };
    }
    let (epoch, partition) = (Epoch(1), Partition(300));
    let read = |digest_only| {
        let reply = ReadReply { state: ReplicaState::Complete, content: Some(Content::of(object(), digest_only)) };
        call!(Read, Read { epoch, key: key(), digest_only }, Ok(reply))
    };
    let forward = |condition| call!(Forward, put().upgrade(Ttl::Never, condition), Ok(written().into()));
    let page = PulledPage { objects: bytes("page"), checksum: 7, next: Some(key()) };
    let branches = vec![BranchSum { branch: branch(), least: ReplicationClass(2), sum: sum() }];
    let answers = vec![Answer::Same, Answer::Below(vec![sum()]), Answer::Keys([(key(), Fingerprint(9))].into())];
    let fetched = Fetched { objects: bytes("objects"), checksum: 7, looked_at: 2 };
    vec![
        read(false),
        call!(Store, store(), Ok(())),
        forward(None),
        call!(Offer, Offer { epoch, hints: vec![(key(), clock())] }, Ok(OfferReply { wanted: vec![true, false] })),
        call!(List, list(), Ok(ListReply { keys: vec![(bytes("pb"), object().outline())], more: true })),
        call!(Buckets, epoch, Ok(vec![bucket()])),
        call!(Clock, (), 1_700_000_000_000_u64),
        call!(Prepare, Prepare { epoch, ballot: ballot() }, Ok(Some((ballot(), decree())))),
        call!(Accept, Accept { epoch, ballot: ballot(), decree: decree() }, Ok(())),
        call!(Progress, (), Ok(progress())),
        call!(Pull, PullPage { epoch, partition, after: Some(key()), bytes: 1000 }, Ok(page)),
        call!(Compare, Compare { epoch, branches }, Ok(answers)),
        call!(Fetch, Fetch { epoch, keys: vec![key()], bytes: 1000 }, Ok(fetched)),
        call!(GcFences, epoch, Ok([(partition, GcFence(3))].into())),
        call!(GcStep, GcStep::Ask(round()), Ok([key()].into())),
        read(true),
        forward(Some(conditional().condition)),
    ]
}

fn bulk_calls() -> Vec<(Request, Response)> {
    let read = Read { epoch: Epoch(1), key: key(), digest_only: true };
    let reply = ReadReply { state: ReplicaState::Complete, content: Some(Content::of(object(), true)) };
    let stored = vec![Ok(()), Err(PeerError::Unknown)];
    let forward = put().upgrade(Ttl::Never, None);
    vec![
        (Request::ReadMany { request: vec![read].into() }, Response::ReadMany(Ok(vec![Ok(reply)]).into())),
        (Request::StoreMany { request: vec![store()].into() }, Response::StoreMany(Ok(stored).into())),
        (
            Request::ForwardMany { request: vec![forward].into() },
            Response::ForwardMany(Ok(vec![Ok(written().into())]).into()),
        ),
    ]
}

fn feed_calls() -> Vec<(Request, Response)> {
    let (mut settings, on) = (Settings::default(), Changes::from([("feed".to_owned(), Some("on".to_owned()))]));
    settings.apply(&bucket(), &on, WallTime(5), DirectoryId(2)).unwrap();
    let ask = LogEnd { epoch: Epoch(1), settings: settings.clone(), bucket: Some(bucket()) };
    let end = LogEndReply { end: position(9), settings };
    let selection = Selection { bucket: bucket(), prefix: bytes("k"), first: Partition(3), last: Partition(5) };
    // The permissions test needs `await_log` to return immediately, so use a position that no new cluster's log has.
    let read = ReadLog { epoch: Epoch(1), selection, from: position(6), limit: 7 };
    let items = vec![(position(8), LogItem::Changed { key: key(), clock: clock(), author: None })];
    let page = LogPage { items, next: position(9), is_last: true, age: Duration::from_millis(1_500) };
    vec![
        (Request::LogEnd { request: ask.into() }, Response::LogEnd(Ok(end).into())),
        (Request::ReadLog { request: read.clone().into() }, Response::ReadLog(Ok(Ok(page)).into())),
        (Request::AwaitLog { request: read.into() }, Response::AwaitLog(Ok(()).into())),
    ]
}

fn add_feed_enums(table: &mut Table) {
    table.heading("LogItem");
    every!(table, LogItem {
        Changed => LogItem::Changed { key: key(), clock: clock(), author: None },
        Copied => LogItem::Copied { partition: Partition(3), source: DirectoryId(2), up_to: position(9) },
    });
    table.heading("LogGap");
    every!(table, LogGap {
        Trimmed => LogGap::Trimmed,
        NotLogged => LogGap::NotLogged,
        RolledBack => LogGap::RolledBack,
    });
}

fn position(number: u64) -> LogPosition {
    LogPosition { run: 4, number }
}

#[test]
fn the_peer_service_has_not_changed() {
    let (calls, bulk, feed, mut table) = (calls(), bulk_calls(), feed_calls(), Table::default());
    let (methods, variants) = calls.split_at(calls.len() - 2);
    let (of_strict_keys, of_regions) = (strict::calls(), region::peer_calls());
    let round = RoundId { epoch: Epoch(1), partition: Partition(3), number: 4 };
    let of_gc = [(Request::AbandonRound { request: round.into() }, Response::AbandonRound(Ok(true).into()))];
    let (of_rollbacks, of_ranges) = (crate::rollback::peer_calls(), [crate::range::peer_call()]);
    let (of_indexes, of_transactions) = (crate::index::peer_calls(), [crate::transaction::peer_call()]);
    let of_tables = crate::index::table_calls();
    let of_copies = [crate::index::retained_call()];
    let of_backups = crate::backup::peer_calls();
    let log = Ok((DirectoryId(5), Vec::new()));
    let of_layouts = [(Request::LayoutLog { request: Epoch(3).into() }, Response::LayoutLog(log.into()))];
    let methods: Vec<_> =
        [methods, &bulk, &feed, &of_strict_keys, &of_regions, &of_gc, &of_rollbacks, &of_ranges, &of_indexes]
            .into_iter()
            .flatten()
            .chain(&of_transactions)
            .chain(&of_copies)
            .chain(&of_tables)
            .chain(&of_backups)
            .chain(&of_layouts)
            .collect();
    let variants: Vec<_> = variants.iter().collect();
    for (heading, calls) in [("peer", &methods), ("peer, with a digest or a condition", &variants)] {
        table.heading(&format!("{heading}: requests"));
        calls.iter().for_each(|(request, _)| table.row(method_of(request), request));
        table.heading(&format!("{heading}: responses"));
        calls.iter().for_each(|(request, response)| table.row(method_of(request), response));
    }
    add_feed_enums(&mut table);
    strict::add_commands(&mut table);
    strict::add_answers(&mut table);
    region::add_peer_parts(&mut table);
    table.heading("fingerprints in reads");
    table.row("ReadOptions", &starling_proto::peer::ReadOptions { takes_fingerprint: true });
    table.row("Content", &Content::Fingerprint(starling_core::tree::Fingerprint(7)));
    table.heading("verdicts on conditional writes");
    let claim = starling_core::condition::ConditionClaim::of_repeated(starling_core::ids::RequestId(5), clock());
    table.row("StoreOptions", &starling_proto::peer::StoreOptions { claim: Some(Box::new(claim)) });
    table.row("StoreReplyOptions", &starling_proto::peer::StoreReplyOptions { is_unopposed: Some(false) });
    crate::transaction::add_steps(&mut table);
    crate::transaction::add_replies(&mut table);
    table.compare("peer.golden");
    let beyond = codec::decode::<Request>(&[u8::try_from(methods.len()).unwrap()], 1, "a request").unwrap_err();
    assert!(beyond.reason().to_string().contains("variant index"), "a method has no example: {beyond:?}");
}

fn method_of(request: &Request) -> &str {
    tarpc::RequestName::name(request).trim_start_matches("PeerService.")
}

fn store() -> Store {
    Store { epoch: Epoch(1), key: key(), object: object(), role: Role::Primary, gc_fence: GcFence(3) }
}

fn list() -> List {
    List {
        epoch: Epoch(1),
        bucket: bucket(),
        partitions: vec![Partition(3), Partition(300)],
        prefix: bytes("p"),
        after: None,
        limit: 100,
    }
}

fn round() -> Round {
    let id = RoundId { epoch: Epoch(2), partition: Partition(300), number: 4 };
    Round { id, tombstones: [(key(), object())].into() }
}

fn decree() -> LogDecree {
    LogDecree::Switch(LayoutVersion(2))
}

fn progress() -> Progress {
    Progress { directory: DirectoryId(1), adopted: Epoch(2), copied: Some(LayoutVersion(3)) }
}

fn branch() -> Branch {
    Branch::around(Partition(300), 2, Position(0xabcd_0000_0000_0000))
}

fn sum() -> Sum {
    Sum { keys: 3, hash: 0x0102_0304 << 96 }
}
