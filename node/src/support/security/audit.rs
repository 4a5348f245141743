//! The audit log: one line of JSON for each administrative act and each refusal.
//!
//! No caller waits for the disk: lines wait in memory, and one task appends them. Above a rate limit, and while the
//! disk cannot be written, records are only counted, and a later line reports the counts. Acts and refusals have
//! separate rate limits, so a flood of refusals hides no act.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use starling_core::name::NodeName;
use starling_proto::access::LoginMethod;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::runtime::environment::Environment;
use crate::runtime::lock;
use crate::runtime::log_throttle::LogThrottle;
use crate::support::security::caller::{Caller, Origin};
use crate::support::security::certificates::rfc3339;
use crate::support::security::throttle::Throttle;

/// The rate limit for each kind of line: a burst of this many lines, and then one line for each interval.
const BURST: u32 = 200;
const LINE_INTERVAL: Duration = Duration::from_millis(20);
/// The most lines that wait for the disk. Further records are only counted.
const MAX_WAITING: usize = 1024;
/// The most characters of an action or a reason. The rest is cut off.
const MAX_TEXT: usize = 1024;
/// How often counts are reported.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
const MAX_FILE_BYTES: u64 = 16 << 20;
/// The number of rotated files. `audit.log.1` is the newest.
const OLDER_FILES: usize = 7;

pub struct Record<'a> {
    pub user: Option<&'a str>,
    /// The subject of a JWT. Several subjects may share a user.
    pub subject: Option<&'a str>,
    pub method: LoginMethod,
    pub from: Origin,
    pub action: &'a str,
    pub outcome: Outcome<'a>,
}

#[derive(Debug, Clone, Copy)]
pub enum Outcome<'a> {
    Ok,
    Failed(&'a str),
    Refused(&'a str),
}

impl<'a> Record<'a> {
    pub fn of(caller: &'a Caller, action: &'a str, outcome: Outcome<'a>) -> Record<'a> {
        let subject = caller.oidc().map(|oidc| oidc.subject.as_str());
        Record { user: caller.name(), subject, method: caller.method(), from: caller.origin(), action, outcome }
    }
}

impl<'a> Outcome<'a> {
    fn name_and_reason(self) -> (&'static str, Option<&'a str>) {
        match self {
            Outcome::Ok => ("ok", None),
            Outcome::Failed(reason) => ("failed", Some(reason)),
            Outcome::Refused(reason) => ("refused", Some(reason)),
        }
    }
}

/// The number of records that were not written, by outcome.
type Counts = BTreeMap<&'static str, u64>;

pub struct AuditLog {
    path: PathBuf,
    node: NodeName,
    environment: Environment,
    waiting: Mutex<Waiting>,
    has_lines: Notify,
}

struct Waiting {
    /// Each line with its outcome.
    lines: Vec<(&'static str, Value)>,
    suppressed: Counts,
    /// The rate limits, by outcome.
    rates: Throttle<&'static str>,
}

impl AuditLog {
    /// # Errors
    /// The file cannot be written. A full disk is no error, because the node still serves reads then.
    pub fn open(path: &Path, node: NodeName, environment: Environment) -> io::Result<Arc<AuditLog>> {
        match open_to_append(path) {
            Err(error) if error.kind() != io::ErrorKind::StorageFull => return Err(error),
            Ok(_) | Err(_) => {}
        }
        let waiting =
            Waiting { lines: Vec::new(), suppressed: Counts::new(), rates: Throttle::new(BURST, LINE_INTERVAL) };
        Ok(Arc::new(AuditLog {
            path: path.to_owned(),
            node,
            environment,
            waiting: Mutex::new(waiting),
            has_lines: Notify::new(),
        }))
    }

    pub fn record(&self, record: &Record<'_>) {
        let (mut waiting, (outcome, reason)) = (lock(&self.waiting), record.outcome.name_and_reason());
        if waiting.lines.len() >= MAX_WAITING || !waiting.rates.take(outcome, Instant::now()) {
            *waiting.suppressed.entry(outcome).or_default() += 1;
            return;
        }
        let cut = |text: &str| text.chars().take(MAX_TEXT).collect::<String>();
        let mut line = json!({
            "time": self.time(), "node": self.node.as_str(), "user": record.user, "method": record.method.as_str(),
            "from": record.from.peer, "action": cut(record.action), "outcome": outcome, "reason": reason.map(cut),
        });
        if let Some(client) = record.from.forwarded_for {
            (line["from"], line["via"]) = (json!(client), json!(record.from.peer));
        }
        if let Some(subject) = record.subject {
            line["subject"] = json!(subject);
        }
        waiting.lines.push((outcome, line));
        self.has_lines.notify_one();
    }

    /// Writes the records to the file until the node stops.
    pub async fn write_until(self: Arc<Self>, stopping: CancellationToken) {
        let (mut counts_due, warnings) =
            (tokio::time::interval(COUNT_INTERVAL), LogThrottle::new(Duration::from_secs(60)));
        loop {
            let (with_counts, is_last) = tokio::select! {
                () = self.has_lines.notified() => (false, false),
                _ = counts_due.tick() => (true, false),
                () = stopping.cancelled() => (true, true),
            };
            if let Err(error) = self.write_waiting(with_counts).await
                && warnings.admit(Instant::now()).is_some()
            {
                tracing::error!(%error, path = %self.path.display(), "cannot write the audit log; its lines are counted");
            }
            if is_last {
                return;
            }
        }
    }

    async fn write_waiting(&self, with_counts: bool) -> io::Result<()> {
        let (lines, mut counts) = {
            let mut waiting = lock(&self.waiting);
            (
                std::mem::take(&mut waiting.lines),
                if with_counts { std::mem::take(&mut waiting.suppressed) } else { Counts::new() },
            )
        };
        let summary = (!counts.is_empty()).then(
            || json!({ "time": self.time(), "node": self.node.as_str(), "action": "suppressed", "counts": counts }),
        );
        let text: String = lines.iter().map(|(_, line)| line).chain(&summary).map(|line| format!("{line}\n")).collect();
        if text.is_empty() {
            return Ok(());
        }
        let path = self.path.clone();
        let written = self.environment.block(move || append(&path, &text, MAX_FILE_BYTES)).await;
        written.map_err(io::Error::other).flatten().inspect_err(|_| {
            lines.iter().for_each(|(outcome, _)| *counts.entry(outcome).or_default() += 1);
            let mut waiting = lock(&self.waiting);
            counts.into_iter().for_each(|(outcome, count)| *waiting.suppressed.entry(outcome).or_default() += count);
        })
    }

    fn time(&self) -> String {
        rfc3339(self.environment.wall.now()).to_string()
    }
}

/// Opens the file each time, so that another program may rotate it.
fn append(path: &Path, text: &str, max_bytes: u64) -> io::Result<()> {
    let mut file = open_to_append(path)?;
    if file.metadata()?.len() >= max_bytes {
        rotate(path)?;
        file = open_to_append(path)?;
    }
    let before = file.metadata()?;
    // Truncate after a failed write, because a partial line would corrupt the next line.
    file.write_all(text.as_bytes()).inspect_err(|_| drop(file.set_len(before.len())))?;
    // A pipe, such as standard output, cannot be synced.
    if before.is_file() { file.sync_data() } else { Ok(()) }
}

fn open_to_append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

fn rotate(path: &Path) -> io::Result<()> {
    let numbered =
        |number: usize| if number == 0 { path.to_owned() } else { path.with_added_extension(number.to_string()) };
    let mut existing = (0..OLDER_FILES).rev().filter(|number| numbered(*number).exists());
    existing.try_for_each(|number| std::fs::rename(numbered(number), numbered(number + 1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record<'a>(action: &'a str, outcome: Outcome<'a>) -> Record<'a> {
        Record {
            user: Some("alice"),
            subject: None,
            method: LoginMethod::Password,
            from: Origin::default(),
            action,
            outcome,
        }
    }

    /// The refusals in the file: those with a line, and those that were counted.
    fn refusals_in(path: &Path) -> (u64, u64) {
        let text = std::fs::read_to_string(path).unwrap();
        let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let written = lines.iter().filter(|line| line["outcome"] == "refused").count() as u64;
        (written, lines.iter().filter_map(|line| line["counts"]["refused"].as_u64()).sum())
    }

    #[tokio::test]
    async fn a_flood_of_refusals_is_counted_in_full_and_hides_no_act() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit.log");
        let log = AuditLog::open(&path, "n1".parse().unwrap(), Environment::production()).unwrap();
        (0..10_000).for_each(|_| log.record(&record("get", Outcome::Refused("no\n\"right\""))));
        log.record(&record("remove user bob", Outcome::Ok));
        log.write_waiting(true).await.unwrap();
        let (written, counted) = refusals_in(&path);
        assert!(counted > 0 && written + counted == 10_000, "{written} + {counted}");
        assert!(std::fs::read_to_string(&path).unwrap().contains("remove user bob"));
    }

    #[tokio::test]
    async fn lines_that_the_disk_refuses_are_counted_later() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit.log");
        let log = AuditLog::open(&path, "n1".parse().unwrap(), Environment::production()).unwrap();
        std::fs::remove_dir_all(folder.path()).unwrap();
        log.record(&record("get", Outcome::Refused("no right")));
        log.write_waiting(true).await.unwrap_err();
        std::fs::create_dir(folder.path()).unwrap();
        log.write_waiting(true).await.unwrap();
        assert_eq!(refusals_in(&path), (0, 1));
    }

    #[test]
    fn a_full_file_is_rotated_and_the_oldest_one_goes() {
        let folder = tempfile::tempdir().unwrap();
        (0..20).for_each(|line| append(&folder.path().join("audit.log"), &format!("{line}\n"), 1).unwrap());
        let text = |name| std::fs::read_to_string(folder.path().join(name)).ok();
        let texts = ["audit.log", "audit.log.1", "audit.log.7", "audit.log.8"].map(text);
        assert_eq!(texts.each_ref().map(Option::as_deref), [Some("19\n"), Some("18\n"), Some("12\n"), None]);
    }
}
