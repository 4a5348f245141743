//! Probes of an imagined cluster, for the tests of the checks.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_core::ids::NodeId;
use starling_core::layout::{BucketRules, FirstLayout, Layout, LayoutVersion, Member};
use starling_core::name::BucketName;
use starling_core::region::LinkGaps;
use starling_core::settings::Settings;
use starling_core::wall::WallTime;
use starling_proto::control::{NodeMetrics, PeerProbe};

use crate::declaration::{Surveyed as _, Viewer};
use crate::doctor::{DoctorReport, Examination, Finding, NodeProbe};
use crate::examples::{answer, layout, metrics, peer};
use crate::names::Names;
use crate::survey::ComingLayout;

pub const NOW: WallTime = WallTime(1_793_614_272_000);

pub fn probe(number: u64, metrics: NodeMetrics) -> NodeProbe {
    let next = number % 3 + 1;
    let (address, outcome) = (format!("127.0.0.1:740{next}"), Ok(Duration::from_millis(2)));
    NodeProbe {
        answer: answer(number, metrics),
        reached: Ok(vec![PeerProbe { node: NodeId(next), address, outcome }]),
        ..NodeProbe::unanswered(&peer(number, true), String::new())
    }
}

pub fn healthy() -> Vec<NodeProbe> {
    (1..=3).map(|number| probe(number, NodeMetrics { absent: [].into(), ..metrics() })).collect()
}

pub fn examination(probes: &[NodeProbe]) -> Examination {
    Examination {
        probes: probes.to_vec(),
        strangers: Vec::new(),
        displaced: Vec::new(),
        layout: Some(layout()),
        coming: None,
        names: Names::of_layout(&layout()),
        settings: Some(backed_up()),
        link_gaps: LinkGaps::default(),
        now: NOW,
    }
}

fn backed_up() -> Settings {
    let changes = [("feed", "on".to_owned()), ("last_backup", NOW.0.to_string())];
    let changes = changes.into_iter().map(|(name, text)| (name.to_owned(), Some(text))).collect();
    let mut settings = Settings::default();
    settings.apply(&"carts".parse().unwrap(), &changes, NOW, starling_core::ids::DirectoryId(1)).unwrap();
    settings
}

pub fn layout_of(members: &[Member], buckets: BTreeMap<BucketName, BucketRules>) -> Layout {
    let (cluster, partitions, replicas) = (layout().cluster(), layout().partitions(), layout().replicas());
    Layout::first(FirstLayout { cluster, partitions, replicas, members: members.to_vec(), buckets }).unwrap()
}

pub fn removal_of(dead: &[u64]) -> ComingLayout {
    ComingLayout { version: LayoutVersion(2), dead: dead.iter().copied().map(NodeId).collect() }
}

pub fn diagnose(examination: Examination) -> DoctorReport {
    DoctorReport::combine(examination, Viewer::Asker)
}

pub fn examine(probes: &[NodeProbe]) -> DoctorReport {
    diagnose(examination(probes))
}

impl DoctorReport {
    /// The findings as the CLI prints them.
    pub fn text(&self) -> String {
        let lines = |Finding { check, verdict, finding, advice }: &Finding| {
            let next = advice.as_ref().map(|advice| format!("next: {advice}\n")).unwrap_or_default();
            format!("{}: {check}: {finding}\n{next}", verdict.word())
        };
        self.findings.iter().map(lines).collect()
    }
}
