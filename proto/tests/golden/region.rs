//! The messages of regions. Their lines are in `control.golden` and `peer.golden`.

use std::time::Duration;

use starling_core::feed::{LogItem, LogPosition};
use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::keyring::{Generation, SecretKey};
use starling_core::name::RegionName;
use starling_core::region::{
    Findings, Holding, Inventory, LinkChange, LinkGaps, LinkOptions, LinkRequest, LinkStanding, Mesh, Patterns,
    Priority, Profile, Question, RegionId, RegionLink, Ticket, Undelivered, Unreplicated,
};
use starling_core::report::Failure;
use starling_core::ring::{Epoch, LogDecree};
use starling_core::token::Partition;
use starling_core::tombstone_gc::{GcFence, GcRole};
use starling_core::tree::{Branch, Sum};
use starling_core::wall::WallTime;
use starling_proto::control::call;
use starling_proto::data::{PutOptions, PutReplyOptions};
use starling_proto::hello::Features;
use starling_proto::peer::{PeerServiceRequest as Request, PeerServiceResponse as Response};
use starling_proto::region::{
    Directions, Heartbeat, Inspect, LinkStatus, LinkStatusOptions, MarkOptions, Packed, RegionError, RegionsStatus,
    Shipment, TailKey, TailPage, TailRequest, Terms, UploadId, UploadPart,
};

use crate::control_calls::Examples;
use crate::examples::{bucket, bytes, clock, key, layout, object, text};
use crate::table::{Table, every};

const ID: RegionId = RegionId { origin: ClusterId(10), cluster: ClusterId(11) };
const PARTITION: Partition = Partition(3);
const SUM: Sum = Sum { keys: 2, hash: 5 };

pub fn add_operator_calls(calls: &mut Examples) {
    calls.add(&call::regions(), &RegionsStatus { buckets: patterns(), partitions: 8, links: vec![status()] });
    // The test of permissions sends this request to a real node. Without an address, that node dials nobody.
    let request = LinkRequest { name: name(), addresses: Vec::new(), buckets: patterns(), rate: Some(1 << 20) };
    calls.add(&call::link_region(request, LinkOptions::default()), &Ok(()));
    calls.add(&call::change_link(name(), LinkChange::Resume), &Ok(()));
    calls.add(&call::unlink_region(name()), &Ok(()));
    let position = |number| Some(LogPosition { run: 4, number });
    let keys =
        vec![TailKey { key: key(), is_delete: true, theirs: Holding::Other, failure: Some(Undelivered::TooLarge) }];
    let page = TailPage { keys, next: position(9), has_gap: true };
    calls.add(&call::region_tail(TailRequest { name: name(), from: position(6), sends: true }), &Ok(page));
}

pub fn add_link_calls(calls: &mut Examples) {
    let inventory =
        Inventory { profile: profile(), used: [bucket()].into(), restored: ["old".parse().unwrap()].into() };
    calls.add(&call::link_inventory(patterns()), &Ok(inventory));
    let heartbeat = Heartbeat { wall: WallTime(1_800_000_000_000), news: Some((8, terms())) };
    calls.add(&call::link_heartbeat(ID, Some(7)), &Ok(heartbeat));
    let packed = Packed { bytes: 9, compressed: bytes("zstd") };
    let shipment = Shipment { epoch: Epoch(2), objects: packed.clone(), is_tail: true };
    calls.add(&call::link_ship(ID, shipment.clone()), &Ok(vec![Ok(()), Err(Undelivered::Mismatch)]));
    calls.add(&call::link_offer(ID, packed), &Ok(vec![Holding::Other]));
    calls.add(&call::link_sums(ID, vec![Branch::root(PARTITION)]), &Ok(vec![Some(SUM)]));
    let question = Question { partition: PARTITION, tombstones: vec![(key(), clock())], raises_fence: true };
    let findings = Findings { epoch: Epoch(2), regions: [ID.origin].into(), holdings: vec![Holding::Nothing] };
    calls.add(&call::link_survey(ID, question), &Ok(findings));
    calls.add(&call::link_filled(ID, Epoch(2), [key().bucket().clone()].into()), &Ok(8));
    calls.add(&call::mark_copied(bucket()), &Ok(true));
    calls.add(&call::drain_links(bucket(), Directions::Both), &Ok(Some("a".to_owned())));
    calls.add(&call::drain_member(ID, Epoch(2)), &Some("a".to_owned()));
    calls.add(&call::link_drain(ID), &Ok(Some("a".to_owned())));
    calls.add(&call::link_copied(ID, vec![bucket()], MarkOptions::default()), &Ok(()));
    let upload = UploadId { sender: NodeId(3), priority: Priority::Awaited, length: 9, checksum: 7 };
    calls.add(&call::link_upload(ID, UploadPart { upload, offset: 2, bytes: bytes("zstd") }), &Ok(6));
    calls.add(&call::link_ship_upload(ID, shipment, upload), &Ok(vec![Ok(())]));
    let [left_out, different_settings, unchecked] = ["a", "b", "c"].map(|text| vec![text.to_owned()]);
    calls.add(&call::link_gaps(), &Ok(LinkGaps { left_out, different_settings, unchecked }));
    let ttls = [(bucket(), Duration::from_secs(3))].into();
    let unreplicated = Unreplicated { buckets: [bucket()].into(), ttls, ..Unreplicated::default() };
    calls.add(&call::link_unreplicated(patterns()), &Ok(unreplicated));
}

pub fn add_control_parts(table: &mut Table) {
    table.heading("regions: Packed, before compression");
    table.row("objects", &vec![(key(), GcFence(2), object())]);
    table.row("versions", &vec![(key(), clock())]);
    table.heading("regions: LinkChange");
    every!(table, LinkChange {
        Pause => LinkChange::Pause,
        Resume => LinkChange::Resume,
        Limit => LinkChange::Limit(Some(1 << 20)),
    });
    table.heading("regions: LinkStanding");
    every!(table, LinkStanding {
        Linked => LinkStanding::Linked(Epoch(2)),
        Paused => LinkStanding::Paused,
        Unlinked => LinkStanding::Unlinked,
        Unknown => LinkStanding::Unknown,
    });
    table.heading("regions: Undelivered");
    every!(table, Undelivered {
        Receiver => Undelivered::Receiver(Failure::NoAnswer),
        Source => Undelivered::Source(Failure::Disconnected),
        NotHeld => Undelivered::NotHeld,
        Mismatch => Undelivered::Mismatch,
        TooLarge => Undelivered::TooLarge,
        NotHandedOff => Undelivered::NotHandedOff,
    });
    table.heading("regions: RegionError");
    every!(table, RegionError {
        NotLinked => RegionError::NotLinked,
        Unlinked => RegionError::Unlinked,
        Paused => RegionError::Paused,
        Denied => RegionError::Denied(text()),
        Invalid => RegionError::Invalid(text()),
        Unavailable => RegionError::Unavailable(text()),
    });
    table.heading("regions: LinkStatusOptions");
    table.row("handing_off", &LinkStatusOptions { handing_off: vec!["n4".parse().unwrap()], ..Default::default() });
    table.row("left_out", &LinkStatusOptions { left_out: vec![text()], ..Default::default() });
    table.heading("regions: MarkOptions");
    table.row("times", &MarkOptions { times: vec![WallTime(9)] });
    table.heading("regions: LinkOptions");
    table.row("plain_only", &LinkOptions { plain_only: true, ..Default::default() });
    table.row("own_settings", &LinkOptions { own_settings: true, ..Default::default() });
    table.row("merge", &LinkOptions { merge: true, ..Default::default() });
}

pub fn peer_calls() -> Vec<(Request, Response)> {
    let (epoch, fence) = (Epoch(1), GcFence(2));
    let inspect = Inspect { epoch, partition: PARTITION, fence: Some(fence), tombstones: vec![(key(), clock())] };
    let (branches, held) = (vec![Branch::root(PARTITION)], vec![(GcRole::Primary, Holding::Nothing)]);
    vec![
        (Request::LinkedSums { request: (epoch, branches).into() }, Response::LinkedSums(Ok(vec![Some(SUM)]).into())),
        (Request::RaiseFence { request: (epoch, PARTITION).into() }, Response::RaiseFence(Ok(fence).into())),
        (Request::Inspect { request: inspect.into() }, Response::Inspect(Ok(held).into())),
        (Request::IsNewest { request: epoch.into() }, Response::IsNewest(Ok(true).into())),
    ]
}

pub fn add_peer_parts(table: &mut Table) {
    table.heading("regions");
    table.row("feature", &Features::REGIONS);
    table.row("put options", &PutOptions { regions: Some(2), ..PutOptions::default() });
    table.row("reply options", &PutReplyOptions { clock: Some(Box::new(clock())), ..PutReplyOptions::default() });
    table.row("log item", &LogItem::Changed { key: key(), clock: clock(), author: Some(DirectoryId(2)) });
    let (links, former) = ([(name(), link())].into(), [(ClusterId(12), patterns())].into());
    table.row("decree", &LogDecree::Regions(Mesh { buckets: patterns(), links, former }));
    table.heading("regions: Holding");
    every!(table, Holding { Covers => Holding::Covers, Nothing => Holding::Nothing, Other => Holding::Other });
    table.heading("regions: GcRole");
    every!(table, GcRole {
        Primary => GcRole::Primary,
        RebuildingPrimary => GcRole::RebuildingPrimary,
        Other => GcRole::Other,
    });
}

fn name() -> RegionName {
    "us".parse().unwrap()
}

fn patterns() -> Patterns {
    Patterns(["carts*".parse().unwrap()].into())
}

fn link() -> RegionLink {
    let (addresses, filling) = (vec!["us1:7401".to_owned()], [bucket()].into());
    RegionLink { id: ID, addresses, revision: Epoch(2), rate: Some(1 << 20), is_paused: true, filling }
}

fn status() -> LinkStatus {
    LinkStatus {
        name: name(),
        link: link(),
        is_paused_remotely: false,
        problem: Some(text()),
        mismatches: vec!["how".to_owned()],
        round_trip: Some(Duration::from_millis(80)),
        clock_offset_millis: Some(-2),
        unshipped: 4,
        unconfirmed: 5,
        lag: Duration::from_millis(1_500),
        set_aside: 6,
        set_aside_because: Some((bucket(), text())),
        uncompared: 7,
        compared: Some((Epoch(2), [PARTITION].into())),
        filled: Some(8),
        sent_bytes: 900,
        sent_objects: 10,
        certificate_expires: Some(WallTime(11)),
        options: LinkStatusOptions::default(),
    }
}

fn profile() -> Profile {
    Profile {
        id: ID,
        partitions: layout().partitions(),
        buckets: patterns(),
        last_write_wins: [bucket()].into(),
        regions: [ID.origin].into(),
        former: [ClusterId(12)].into(),
        directories: [DirectoryId(2)].into(),
    }
}

fn terms() -> Terms {
    Terms {
        standing: LinkStanding::Linked(Epoch(2)),
        profile: profile(),
        ticket: Ticket { epoch: Epoch(4), fences: [(PARTITION, GcFence(5))].into() },
        context_keys: vec![(Generation::FIRST, SecretKey([7; 32]))],
    }
}
