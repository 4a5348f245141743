//! The reports under `/v1/`: what the command line prints with `-o json`.
//!
//! Most of them ask every node over a control connection, and a node accepts few of those. So each report is made for one request
//! at a time, and the requests that have waited meanwhile share it.
//!
//! The right `metrics` shows the names of all buckets, and no keys. So only the busiest keys differ between the callers of a shared
//! report: they share the answers of the nodes, and each gets a report of its own.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::State;
use bytes::Bytes;
use hyper::Uri;
use serde::Serialize;
use starling_admin::SilentNode;
use starling_admin::bucket::{BucketReport, BucketsReport};
use starling_admin::busiest_keys::BusiestKeysReport;
use starling_admin::hints::HintsReport;
use starling_admin::names::Names;
use starling_admin::probe::{ask_busiest_keys, ask_status};
use starling_admin::ring::RingReport;
use starling_admin::status::StatusReport;
use starling_admin::survey::{NodeAddress, Survey, present_nodes};
use starling_admin::top::{Sample, TopReport};
use starling_admin::transfers::ring_change;
use starling_core::access::Need;
use starling_core::ring::Ring;
use starling_proto::control::BusiestKeys;
use tokio::sync::Mutex;

use crate::http::error::HttpError;
use crate::http::guard::Authorized;
use crate::http::target::bucket_of;
use crate::http::{Answer, Api, JSON, json, json_line, response};

/// Rates cover at least this time.
const SHORTEST_INTERVAL: Duration = Duration::from_secs(1);
/// An older sample says too little about the present.
const LONGEST_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Surveys {
    cluster: SharedReport,
    transfers: SharedReport,
    hints: SharedReport,
    tombstones: SharedReport,
    top: SharedReport,
    busiest_keys: SharedReport<(Vec<BusiestKeys>, Vec<SilentNode>)>,
    /// The last one for `top`, and when it was taken.
    sample: Mutex<Option<(Instant, Vec<Sample>)>>,
}

/// The last report of a kind, and when it was finished.
#[derive(Default)]
struct SharedReport<T = Bytes>(Mutex<Option<(Instant, T)>>);

#[derive(Serialize)]
struct Status {
    #[serde(flatten)]
    report: StatusReport,
    remarks: Vec<String>,
}

#[derive(Serialize)]
struct Rings {
    #[serde(flatten)]
    read: RingReport,
    coming: Option<RingReport>,
}

pub async fn cluster(State(api): State<Arc<Api>>) -> Answer {
    let report = async {
        let report = survey(&api).await?.status().await;
        Ok(Status { remarks: report.remarks(), report })
    };
    api.surveys.cluster.answer(report).await
}

pub async fn ring(State(api): State<Arc<Api>>) -> Answer {
    let ring = known_ring(&api)?;
    Ok(json(&Rings { read: RingReport::new(ring.read()), coming: ring.coming().map(|layout| RingReport::new(layout)) }))
}

pub async fn transfers(State(api): State<Arc<Api>>) -> Answer {
    let report = async {
        let survey = survey(&api).await?;
        ring_change(&survey.peers, survey.names()).await.ok_or_else(no_cluster)
    };
    api.surveys.transfers.answer(report).await
}

pub async fn hints(State(api): State<Arc<Api>>) -> Answer {
    let report = async {
        let survey = survey(&api).await?;
        let (answers, silent) = survey.ask_each(nodes_of(&survey), ask_status).await;
        let nodes: Vec<_> = answers.into_iter().map(|(_, status)| status).collect();
        Ok(HintsReport::new(&nodes, silent, &survey.names()))
    };
    api.surveys.hints.answer(report).await
}

pub async fn tombstones(State(api): State<Arc<Api>>) -> Answer {
    known_ring(&api)?;
    api.surveys.tombstones.answer(async { Ok(survey(&api).await?.tombstones().await) }).await
}

pub async fn busiest_keys(State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>) -> Answer {
    let asked = async {
        let survey = survey(&api).await?;
        let (answers, silent) = survey.ask_each(nodes_of(&survey), ask_busiest_keys).await;
        Ok((answers.into_iter().map(|(_, keys)| keys).collect(), silent))
    };
    let (mut answers, silent) = api.surveys.busiest_keys.share(asked).await?;
    let rights = api.node.security.rights(&who.caller);
    for answer in &mut answers {
        answer.keys.retain(|busy| rights.allows(&Need::List(busy.key.bucket().clone())));
    }
    Ok(json(&BusiestKeysReport::new(answers, silent)))
}

/// The rates since the previous request, or within the next second.
pub async fn top(State(api): State<Arc<Api>>) -> Answer {
    let report = async {
        let survey = survey(&api).await?;
        let (nodes, mut last) = (nodes_of(&survey), api.surveys.sample.lock().await);
        let (taken, before) = match last.take().filter(|(taken, _)| taken.elapsed() < LONGEST_INTERVAL) {
            Some(last) => last,
            None => (Instant::now(), survey.sample(&nodes).await),
        };
        tokio::time::sleep_until((taken + SHORTEST_INTERVAL).into()).await;
        let (_, now) = last.insert((Instant::now(), survey.sample(&nodes).await));
        Ok(TopReport::new(&before, now))
    };
    api.surveys.top.answer(report).await
}

pub async fn buckets(State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>) -> Answer {
    let (ring, rights) = (known_ring(&api)?, api.node.security.rights(&who.caller));
    let layout = ring.read().with_rules_of(|bucket| rights.sees(bucket));
    let settings = api.node.cluster.store.settings().only_of(|bucket| rights.sees(bucket));
    Ok(json(&BucketsReport::new(&layout, &settings, &Names::of_layout(&layout))))
}

pub async fn bucket(State(api): State<Arc<Api>>, uri: Uri) -> Answer {
    let (bucket, ring, settings) = (bucket_of(&uri)?, known_ring(&api)?, api.node.cluster.store.settings());
    Ok(json(&BucketReport::new(ring.read(), &bucket, settings.registers(&bucket), &Names::of_layout(ring.read()))))
}

impl SharedReport {
    async fn answer<R: Serialize>(&self, report: impl Future<Output = Result<R, HttpError>>) -> Answer {
        Ok(response(JSON, self.share(async { Ok(json_line(&report.await?)) }).await?))
    }
}

impl<T: Clone> SharedReport<T> {
    async fn share(&self, report: impl Future<Output = Result<T, HttpError>>) -> Result<T, HttpError> {
        let asked = Instant::now();
        let mut last = self.0.lock().await;
        match &*last {
            Some((finished, report)) if *finished > asked => Ok(report.clone()),
            Some(_) | None => {
                let report = report.await?;
                Ok(last.insert((Instant::now(), report)).1.clone())
            }
        }
    }
}

/// The node asks itself as it asks the others.
async fn survey(api: &Api) -> Result<Survey, HttpError> {
    let listen = api.node.cluster.config.listen;
    let host = match listen.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        host => host,
    };
    let control = starling_admin::network::connect(&SocketAddr::new(host, listen.port()).to_string()).await;
    Ok(Survey::over(control.map_err(HttpError::unavailable)?, api.node.stats.cluster_view()).await)
}

fn nodes_of(survey: &Survey) -> Vec<NodeAddress> {
    present_nodes(&survey.peers, survey.view.layout.as_ref())
}

/// Also a node that does not serve says what it knows.
fn known_ring(api: &Api) -> Result<Arc<Ring>, HttpError> {
    api.node.cluster.store.ring().ok_or_else(no_cluster)
}

fn no_cluster() -> HttpError {
    HttpError::unavailable("this node does not belong to a cluster yet: `starling cluster init` makes one")
}
