//! Serves a [`Surveyed`] report to many callers.
//!
//! Each survey opens a control connection to every node, and a node accepts only a few such connections. So only one
//! survey runs at a time, and all requests that waited for it share its answers.
//! Later requests share the answers too, for [`Surveyed::MAX_AGE`].

use std::time::Instant;

use futures::future::BoxFuture;
use serde_json::Value;
use starling_client::ClientError;
use tokio::sync::Mutex;

use crate::declaration::{NoCluster, Surveyed, Viewer};
use crate::survey::Survey;

pub trait SharedReport: Send + Sync {
    /// The report for this viewer, as JSON. `survey` is awaited only if the nodes have to be asked.
    fn json<'a>(&'a self, survey: OpenSurvey<'a>, viewer: Viewer<'a>) -> BoxFuture<'a, Result<Value, Unavailable>>;
}

pub type OpenSurvey<'a> = BoxFuture<'a, Result<Survey, ClientError>>;

#[derive(Debug)]
pub enum Unavailable {
    NoCluster,
    /// The survey could not be opened.
    Unreachable(ClientError),
}

/// The latest answers, and when they were complete.
struct Latest<R: Surveyed>(Mutex<Option<(Instant, R::Answers)>>);

pub(crate) fn new<R: Surveyed>() -> Box<dyn SharedReport> {
    Box::new(Latest::<R>(Mutex::new(None)))
}

impl<R: Surveyed> SharedReport for Latest<R> {
    fn json<'a>(&'a self, survey: OpenSurvey<'a>, viewer: Viewer<'a>) -> BoxFuture<'a, Result<Value, Unavailable>> {
        Box::pin(async move {
            let report = R::combine(self.answers(survey).await?, viewer);
            Ok(serde_json::to_value(report).expect("a report is made of strings, numbers, lists and maps"))
        })
    }
}

impl<R: Surveyed> Latest<R> {
    async fn answers(&self, survey: OpenSurvey<'_>) -> Result<R::Answers, Unavailable> {
        let asked = Instant::now();
        let mut latest = self.0.lock().await;
        if let Some((_, answers)) = latest.as_ref().filter(|(completed, _)| *completed + R::MAX_AGE > asked) {
            return Ok(answers.clone());
        }
        let survey = survey.await.map_err(Unavailable::Unreachable)?;
        let answers = match latest.take() {
            Some((_, previous)) => R::ask_again(&survey, survey.present_nodes(), previous).await,
            None => R::ask(&survey, survey.present_nodes()).await,
        };
        let answers = answers.map_err(|NoCluster| Unavailable::NoCluster)?;
        *latest = Some((Instant::now(), answers.clone()));
        Ok(answers)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::doctor::DoctorReport;
    use crate::doctor::examples::{examination, healthy};

    #[test]
    fn answers_are_reused_until_their_maximum_age() {
        let is_reused = |completed: Instant| {
            let latest = Latest::<DoctorReport>(Mutex::new(Some((completed, examination(&healthy())))));
            // This survey never opens, so only reused answers are ready.
            latest.answers(Box::pin(std::future::pending())).now_or_never().is_some()
        };
        assert!(is_reused(Instant::now()));
        assert!(!is_reused(Instant::now().checked_sub(DoctorReport::MAX_AGE).unwrap()));
    }
}
