//! The result of a put or a delete.

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::{NamedBucket, how_to_overwrite};
use starling_admin::names::Names;
use starling_admin::units::{moment, plural};
use starling_client::Stored;
use starling_core::bucket_type::{RulesSource, Values};
use starling_core::name::ObjectKey;
use starling_core::quorum::Tally;
use starling_proto::data::Expiry;

use crate::output::explain::{Explain, ReplicaResult, RequiredAnswers};
use crate::output::{Page, Report, Tone};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct WriteReport {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    pub key: Blob,
    /// The kind of write.
    #[schemars(extend("enum" = ["put", "delete"]))]
    pub done: &'static str,
    /// The number of siblings on the coordinator after the write, including this one.
    pub siblings: usize,
    /// The context for the next write, which then needs no read; `null` if the key also has other values.
    pub context: Option<String>,
    /// When the value expires; absent if it does not, or if an earlier attempt had written it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// An earlier attempt of the client had already applied the write.
    pub repeated: bool,
    /// The id of the write, for `--request`.
    pub request: String,
    /// What the write waited for.
    pub quorum: RequiredAnswers,
    /// The replicas that have stored the write durably.
    pub acknowledged: Acknowledged,
    /// The regions that the write waited for, including this region; absent unless `--regions` is above 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub regions: Option<u8>,
    /// The `host:port` of the node that served the request.
    pub via: String,
    /// Only with `--explain`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub explain: Option<Explain>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Acknowledged {
    /// The number of primaries.
    primaries: usize,
    /// The number of fallbacks that stand in for other primaries.
    fallbacks: usize,
}

impl WriteReport {
    /// With `names`, the report also explains what each replica did.
    pub fn new(done: &'static str, key: &ObjectKey, stored: &Stored, names: Option<&Names>) -> WriteReport {
        let Tally { primaries, fallbacks } = stored.acknowledged();
        WriteReport {
            bucket: NamedBucket::of(key.bucket()),
            key: Blob(key.key().clone()),
            done,
            siblings: stored.siblings(),
            context: stored.context().map(|context| context.to_string()),
            expires_at: match stored.expiry() {
                Expiry::At(until) => Some(moment(until)),
                Expiry::Never | Expiry::Unknown => None,
            },
            repeated: stored.was_repeated(),
            request: stored.request().to_string(),
            quorum: stored.quorum().into(),
            acknowledged: Acknowledged { primaries, fallbacks },
            regions: None,
            via: stored.via().to_owned(),
            explain: names.map(|names| Explain {
                quorum: Some(stored.quorum().into()),
                replicas: ReplicaResult::all(stored.replicas(), names),
            }),
        }
    }

    pub fn in_regions(self, count: u8) -> WriteReport {
        WriteReport { regions: (count > 1).then_some(count), ..self }
    }
}

impl Report for WriteReport {
    fn show(&self, page: &mut Page) {
        let is_register = matches!(self.bucket.properties().values, Values::Register | Values::Item);
        let verb = match (self.done, self.repeated) {
            // "Deleted" alone would imply that the strict key had a value. The reply does not say whether it did.
            ("delete", false) if is_register => "deleted or already missing",
            ("delete", false) => "deleted",
            ("delete", true) => "already deleted by an earlier attempt",
            (_, false) => "stored",
            (_, true) => "already stored by an earlier attempt",
        };
        let Acknowledged { primaries, fallbacks } = self.acknowledged;
        let fallback_part = if fallbacks > 0 { format!(", {fallbacks} of them fallbacks") } else { String::new() };
        let regions = self.regions.map(|count| format!(", and in {count} regions")).unwrap_or_default();
        page.line(format!("{verb}, durable on {}{fallback_part}{regions}", plural(primaries + fallbacks, "replica")));
        if self.siblings > 1 {
            let (siblings, overwrite) = (plural(self.siblings, "sibling"), overwrite_advice(&self.bucket));
            page.prose(format!(
                "the key has {siblings} now: a put with --resolve replaces them by one value{overwrite}"
            ));
        }
        if let Some(at) = &self.expires_at {
            page.line(format!("{} {at}", page.paint("expires", Tone::Faint)));
        }
        let context = self.context.as_ref();
        // A pipe always gets the context, for the next write of a script.
        let is_wanted = !page.is_on_terminal() || self.siblings > 1 || self.explain.is_some();
        if let Some(context) = context.filter(|_| is_wanted) {
            page.line(format!("{} {context}", page.paint("context", Tone::Faint)));
        }
        if let Some(explain) = &self.explain {
            explain.show(&self.via, page);
        }
    }
}

/// The last clause of the advice about siblings.
pub fn overwrite_advice(bucket: &NamedBucket) -> String {
    match bucket.properties().rules {
        RulesSource::Own | RulesSource::PlainBucket => format!("; {}", how_to_overwrite(bucket)),
        RulesSource::Cluster => String::new(),
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::output::Terminal;

    pub fn report(siblings: usize) -> WriteReport {
        WriteReport {
            bucket: NamedBucket::plain("carts"),
            key: Blob("alice".into()),
            done: "put",
            siblings,
            context: (siblings == 1).then(|| "AQI".to_owned()),
            expires_at: None,
            repeated: false,
            request: "07".to_owned(),
            quorum: RequiredAnswers { replicas: 2, primaries: 0 },
            acknowledged: Acknowledged { primaries: 1, fallbacks: 1 },
            regions: None,
            via: "127.0.0.1:7401".to_owned(),
            explain: None,
        }
    }

    #[test]
    fn a_write_says_how_many_replicas_hold_it() {
        let expected = "stored, durable on 2 replicas, 1 of them fallbacks\ncontext AQI\n";
        assert_eq!(report(1).text(), expected);
        assert_eq!(report(1).in_regions(1).text(), expected);
        assert!(report(2).text().contains("the key has 2 siblings now"));
        let repeated = WriteReport { done: "delete", repeated: true, ..report(1) };
        assert!(repeated.text().starts_with("already deleted by an earlier attempt"));
    }

    #[test]
    fn a_terminal_shows_the_context_only_when_it_is_needed() {
        let text = |report: WriteReport| report.human(Terminal::coloured(80));
        assert!(!text(report(1)).contains("AQI"));
        let explain = Some(Explain { quorum: None, replicas: Vec::new() });
        assert!(text(WriteReport { explain, ..report(1) }).contains("AQI"));
    }

    #[test]
    fn a_write_of_an_expiring_value_says_when() {
        let expiring = WriteReport { expires_at: Some("2026-11-02T10:41:12.345Z".to_owned()), ..report(1) };
        let expected =
            "stored, durable on 2 replicas, 1 of them fallbacks\nexpires 2026-11-02T10:41:12.345Z\ncontext AQI\n";
        assert_eq!(expiring.text(), expected);
    }
}
