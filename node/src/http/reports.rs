//! The reports under `/v1/`, which `starling-admin` declares. They have the JSON that the CLI prints with `-o json`.
//!
//! One handler serves all reports that are gathered from the nodes. The other handlers answer from what this node knows.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use hyper::Uri;
use starling_admin::bucket::{BucketReport, BucketsReport};
use starling_admin::bucket_overview::Overview;
use starling_admin::declaration::Viewer;
use starling_admin::names::Names;
use starling_admin::ring::{RingReport, RingsReport};
use starling_admin::shared::{SharedReport, Unavailable};
use starling_admin::survey::Survey;
use starling_client::ClientError;
use starling_core::ring::Ring;

use crate::http::error::HttpError;
use crate::http::guard::Authorized;
use crate::http::target::{Query, bucket_of};
use crate::http::{Answer, Api, json};

pub async fn surveyed(report: Arc<dyn SharedReport>, api: Arc<Api>, who: Authorized) -> Answer {
    let rights = api.node.security.rights(&who.caller);
    match report.json(Box::pin(survey(&api)), Viewer::User(&rights)).await {
        Ok(report) => Ok(json(&report)),
        Err(Unavailable::NoCluster) => Err(no_cluster()),
        Err(Unavailable::Unreachable(error)) => Err(HttpError::unavailable(error)),
    }
}

pub async fn ring(State(api): State<Arc<Api>>) -> Answer {
    let ring = known_ring(&api)?;
    Ok(json(&RingsReport {
        read: RingReport::new(ring.read()),
        coming: ring.coming().map(|layout| RingReport::new(layout)),
    }))
}

pub async fn buckets(State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>, uri: Uri) -> Answer {
    let wants_overview = Query::of(&uri).switch("overview")?.unwrap_or(false);
    check_settings(&api, &uri).await?;
    let (ring, rights) = (known_ring(&api)?, api.node.security.rights(&who.caller));
    let layout = ring.read().with_rules_of(|bucket| rights.sees(bucket));
    let settings = api.node.cluster.store.settings().only_of(|bucket| rights.sees(bucket));
    let mut report = BucketsReport::new(&layout, &settings, &Names::of_layout(&layout));
    if wants_overview {
        let found = api.node.sizes.overview(&rights).await.map_err(HttpError::unavailable)?;
        report.overview = Some(Overview::new(found, &layout, &settings));
    }
    Ok(json(&report))
}

pub async fn bucket(State(api): State<Arc<Api>>, uri: Uri) -> Answer {
    let bucket = bucket_of(&uri)?;
    check_settings(&api, &uri).await?;
    let ring = known_ring(&api)?;
    let settings = api.node.cluster.store.settings();
    Ok(json(&BucketReport::new(ring.read(), &bucket, settings.registers(&bucket), &Names::of_layout(ring.read()))))
}

/// Fails if this node's settings may be out of date, unless the request allows that.
pub async fn check_settings(api: &Api, uri: &Uri) -> Result<(), HttpError> {
    if Query::of(uri).switch("allow_minority")? == Some(true) {
        return Ok(());
    }
    known_ring(api)?;
    api.node.cluster.require_current_settings().await.map_err(HttpError::unavailable)
}

/// The node asks itself over a control connection, as it asks the other nodes.
async fn survey(api: &Api) -> Result<Survey, ClientError> {
    let listen = api.node.cluster.config.listen;
    let host = match listen.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        host => host,
    };
    let control = starling_admin::network::connect(&SocketAddr::new(host, listen.port()).to_string()).await?;
    Ok(Survey::over(control, api.node.stats.cluster_view()).await)
}

/// Even a node that does not serve reports the ring that it knows.
fn known_ring(api: &Api) -> Result<Arc<Ring>, HttpError> {
    api.node.cluster.store.ring().ok_or_else(no_cluster)
}

fn no_cluster() -> HttpError {
    HttpError::unavailable("this node does not belong to a cluster yet: `starling cluster init` makes one")
}
