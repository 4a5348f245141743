//! Compares each control call with `control.golden`, and its translation with the bytes of protocol 1 in `wire.golden`.

use std::time::Duration;

use serde::Serialize;
use starling_core::codec;
use starling_core::estimate::{Estimate, Tally};
use starling_core::ids::ClusterId;
use starling_core::index::{Definition, IndexId, Source};
use starling_core::layout::{BucketRules, LayoutChecksum, LayoutVersion};
use starling_core::name::BucketType;
use starling_core::options::NoOptions;
use starling_core::ring::{Epoch, Ring};
use starling_core::settings::Settings;
use starling_core::token::Partition;
use starling_core::transaction::AttemptId;
use starling_core::wall::WallTime;
use starling_proto::access::AccessReply;
use starling_proto::compat::control::{ControlServiceRequest, ControlServiceResponse, audit_name};
use starling_proto::control::{
    BucketFacts, BucketOverview, BucketRefusals, BucketSizes, Call, ControlRequest, ControlResponse, FlawedIndex,
    ForceRemove, KeyLimit, OverwriteError, RepairScope, RestoreCopies, SampleScope, SettingsChange, SettingsOptions,
    TransactionPart, UnfinishedTransactions, VerifiedIndexes, call,
};
use starling_proto::login::{Denied, DeniedKind};
use starling_proto::problems::{Impact, NodeProblem};
use tarpc::RequestName as _;

use crate::control::{change, changes, faults, init, registration, silenced};
use crate::examples::{bucket, key, layout, text};
use crate::table::{Table, every};
use crate::{access, region};

#[test]
fn the_control_calls_have_not_changed() {
    let mut calls = Examples::default();
    calls_of_protocol_1(&mut calls);
    let problem = NodeProblem {
        name: "a".to_owned(),
        check: "b".to_owned(),
        impact: Impact::Critical,
        finding: "c".to_owned(),
        advice: "d".to_owned(),
    };
    calls.add(&call::problems(), &vec![problem]);
    calls.add(&call::oidc_login(), &Some(access::oidc_login()));
    let (first, latest) = (Duration::from_secs(60), Duration::from_secs(3));
    let refusals = BucketRefusals { bucket: bucket(), key: None, limit: KeyLimit::Siblings, count: 22, first, latest };
    calls.add(&call::bucket_refusals(), &vec![refusals]);
    calls.add(&call::export_accounts(), &Ok(access::exported_accounts()));
    calls.add(&call::change_rules(bucket(), BucketRules::default()), &Ok(Some(LayoutVersion(2))));
    calls.add(&call::ensure_overwriting(bucket(), Some(first)), &Ok(true));
    calls.add(&call::start_as_new_node(), &Ok(()));
    calls.add(&call::closed_partitions(), &vec![Partition(3)]);
    calls.add(&call::time(), &WallTime(7));
    calls.add(&call::former_cluster_ids(), &vec![ClusterId(3)]);
    calls.add(&call::lacks_majority(), &true);
    calls.add(&call::round_trips(), &[(starling_core::ids::NodeId(3), latest)].into());
    calls.add(&call::reopen_partitions(), &Ok(vec![Partition(3)]));
    region::add_operator_calls(&mut calls);
    region::add_link_calls(&mut calls);
    crate::rollback::add_link_call(&mut calls);
    calls.add(&call::sync_bucket(bucket()), &Ok(Vec::new()));
    index_calls(&mut calls);
    let (attempt, keys) = (AttemptId { date: WallTime(7), nonce: 8 }, vec![(Partition(3), Some(key()))]);
    let unfinished =
        UnfinishedTransactions { parts: vec![TransactionPart { attempt, is_commit: true, keys }], more: false };
    calls.add(&call::unfinished_transactions([Partition(3)].into()), &Ok(unfinished));
    calls.add(&call::create_access_key("alice".parse().unwrap(), first, text()), &Ok(AccessReply::default()));
    size_calls(&mut calls);

    let mut table = calls.into_table();
    table.heading("Impact");
    every!(table, Impact {
        Warning => Impact::Warning,
        Critical => Impact::Critical,
        Paused => Impact::Paused,
        Down => Impact::Down,
    });
    table.heading("AccessCommand");
    table.row("RestoreUser", &access::restore_user());
    table.row("AddUserReusingName", &access::add_user_reusing_name());
    table.heading("SettingsOptions");
    table.row("allow_minority", &SettingsOptions { allow_minority: true });
    table.heading("OverwriteError");
    every!(table, OverwriteError {
        Denied => OverwriteError::Denied(Denied { kind: DeniedKind::Forbidden, message: text() }),
        Unavailable => OverwriteError::Unavailable(text()),
        Invalid => OverwriteError::Invalid(text()),
    });
    region::add_control_parts(&mut table);
    table.compare("control.golden");
}

fn size_calls(calls: &mut Examples) {
    let mut tally = Tally::default();
    tally.add(40, [(None, 30), (Some(IndexId(7)), 20)]);
    let buckets = [(bucket(), Estimate::exact(tally))].into();
    let sizes = BucketSizes { buckets, age: Duration::from_secs(5), missing: [Partition(3)].into() };
    let size = sizes.buckets.values().next().cloned();
    let facts = BucketFacts { size, indexes: vec!["by-city".to_owned()], linked_to: vec!["eu".parse().unwrap()] };
    let overview = BucketOverview { buckets: [(bucket(), facts)].into(), age: sizes.age, missing_partitions: 1 };
    calls.add(&call::bucket_overview(), &Ok(overview));
    let scope = SampleScope { partitions: [Partition(3), Partition(4)].into(), only: Some(BucketType::Tables) };
    calls.add(&call::sample_sizes(scope), &Some(sizes));
    let cut = crate::backup::CUT;
    calls.add(&call::has_run_transactions(vec![bucket()]), &Ok(Some(true)));
    let opened = starling_proto::cut::Opening::Open { cut, is_new: true, ends: crate::backup::ends() };
    calls.add(&call::open_cut(vec![bucket()], Some(cut.id)), &Ok(opened));
    calls.add(&call::confirm_cut(vec![bucket()], cut, true), &Ok(false));
    calls.add(&call::last_cut(), &cut);
    let name = starling_core::transaction::SavedName { home: "a".into(), verdict: "b".into(), until: WallTime(9) };
    calls.add(&call::restore_names(vec![name]), &Ok(()));
    calls.add(&call::removed_users(), &Ok(vec!["alice".parse().unwrap()]));
    calls.add(&call::has_mark(bucket()), &Ok(true));
    calls.add(&call::shows_names(), &true);
    calls.add(&call::lacks_bucket(bucket()), &true);
    calls.add(&call::prepare_overwriting(bucket()), &Ok(()));
    calls.add(&call::current_settings(), &Ok(Settings::default()));
}

fn index_calls(calls: &mut Examples) {
    let source = Source::of_fields(["address.city"]).unwrap();
    let index = Definition { name: "by-city".parse().unwrap(), id: IndexId(7), source };
    let flawed = vec![FlawedIndex { bucket: bucket(), name: index.name.clone(), missing: 1, stale: 2 }];
    calls.add(&call::index_definitions(), &Ok(vec![(bucket(), index)]));
    calls.add(&call::verify_indexes(Some(3)), &Ok(VerifiedIndexes { next: Some(4), entries: 5, flawed }));
}

fn calls_of_protocol_1(calls: &mut Examples) {
    let n4 = || ["n4".parse().unwrap()].into();
    calls.add_released(&call::status());
    calls.add_released(&call::cluster());
    calls.add_released(&call::init(init()));
    calls.add_released(&call::candidate(ClusterId(9)));
    calls.add_released(&call::adopt(layout()));
    calls.add_released(&call::layout());
    calls.add_released(&call::log(Epoch(1)));
    calls.add_released(&call::stage(vec![change()]));
    calls.add_released(&call::unstage());
    calls.add_released(&call::plan());
    calls.add_released(&call::commit(LayoutChecksum(0x0102_0304_0506_0708)));
    calls.add_released(&call::transition());
    calls.add_released(&call::transfers());
    calls.add_released(&call::repair(RepairScope { bucket: None, partition: Some(Partition(300)) }));
    calls.add_released(&call::repair_progress(7));
    calls.add_released(&call::verify(Partition(300)));
    calls.add_released(&call::register(registration()));
    calls.add_released(&call::rebuild_progress());
    calls.add_released(&call::tombstones());
    calls.add_released(&call::settings());
    let settings_change = SettingsChange { bucket: bucket(), changes: changes() };
    calls.add_released(&call::change_settings(settings_change, SettingsOptions::default()));
    calls.add_released(&call::force_plan(n4()));
    calls.add_released(&call::force(ForceRemove { dead: n4(), cluster: ClusterId(9) }));
    calls.add_released(&call::drain(true));
    calls.add_released(&call::metrics());
    calls.add_released(&call::probe_peers());
    calls.add_released(&call::inject_faults(Some(faults())));
    calls.add_released(&call::take_place());
    calls.add_released(&call::register_confirmed(registration()));
    calls.add_released(&call::collected_since(Epoch(3)));
    calls.add_released(&call::restore_copies(RestoreCopies { cluster: ClusterId(9), without: n4() }));
    calls.add_released(&call::prepare_restored(vec![Ring::first_entry(layout())]));
    calls.add_released(&call::silence_connections(silenced()));
    calls.add_released(&call::peer_health());
    calls.add_released(&call::refused_writes());
    calls.add_released(&call::process_usage());
    calls.add_released(&call::displaced_nodes());
    calls.add_released(&call::http_address());
    calls.add_released(&call::busiest_keys());
    calls.add_released(&call::spans(7));
    calls.add_released(&call::whoami());
    calls.add_released(&call::accounts());
    calls.add_released(&call::change_access(access::request().into()));
    calls.add_released(&call::keyrings());
    calls.add_released(&call::exchange_security(access::offer(None)));
}

/// A request and a response for each call, in the order of their numbers.
#[derive(Default)]
pub struct Examples(Vec<(ControlRequest, ControlResponse)>);

impl Examples {
    pub fn add<R: Serialize>(&mut self, call: &Call<R>, reply: &R) {
        self.0.push((call.request().clone(), ControlResponse::new(&(reply, NoOptions {}))));
    }

    /// Takes the reply from the next method of protocol 1, and checks all four translations and the name in the audit log.
    fn add_released<R: Serialize>(&mut self, call: &Call<R>) {
        let [old_request, old_response] =
            ["[control: requests]", "[control: responses]"].map(|heading| released_bytes(heading, self.0.len()));
        let released = codec::decode::<ControlServiceRequest>(&old_request, old_request.len(), "a request").unwrap();
        let request = ControlRequest::from(&released);
        assert_eq!(audit_name(&request), released.name());
        assert_eq!(codec::encode(&request), codec::encode(call.request()), "{request:?}");
        assert_eq!(codec::encode(&ControlServiceRequest::try_from(&request).unwrap()), old_request, "{request:?}");

        let response = ControlResponse::from(
            &codec::decode::<ControlServiceResponse>(&old_response, old_response.len(), "a response").unwrap(),
        );
        self.add(call, &call.reply(&response).unwrap());
        let translated = ControlServiceResponse::translate(&request, &self.0.last().unwrap().1).unwrap();
        assert_eq!(codec::encode(&translated), old_response, "{request:?}");
    }

    fn into_table(self) -> Table {
        for (_, name) in call::NAMES {
            assert!(self.0.iter().any(|(request, _)| request.name() == *name), "{name} has no example");
        }
        let name = |request: &ControlRequest| request.name().replace("ControlService.", "");
        let mut table = Table::default();
        table.heading("requests");
        self.0.iter().for_each(|(request, _)| table.row(&name(request), request));
        table.heading("responses");
        self.0.iter().for_each(|(request, response)| table.row(&name(request), response));
        table
    }
}

fn released_bytes(heading: &str, index: usize) -> Vec<u8> {
    let row = include_str!("../wire.golden").lines().skip_while(|line| *line != heading).nth(1 + index).unwrap();
    let hex = row.rsplit(' ').next().unwrap();
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}
