//! `starling bucket drop`.
//!
//! The keys go first. Indexes, settings and rules go only once no key is left, because remaining keys still depend on them.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::network;
use starling_admin::probe::STATUS_LIMIT;
use starling_client::ring_change;
use starling_core::bucket_type::RulesSource;
use starling_core::layout::{BucketRules, LayoutVersion};
use starling_core::name::BucketName;
use starling_core::settings::{AnySetting, Changes};
use starling_proto::control::{SIZES_TIMEOUT, SettingsOptions, call};
use starling_proto::deadline_in;

use crate::args::{BucketArg, Global, parse_duration};
use crate::commands::delete_all::{self, is_undecided};
use crate::commands::other_types;
use crate::connect::member::MemberConnection;
use crate::connect::session::Session;
use crate::output::{Failure, Intent, Kind, Out};
use crate::report::bucket::DropReport;

const EXAMPLES: &str = "\
Examples:
  starling bucket drop drafts
  starling bucket drop orders --type ordered-strict -y
  starling bucket drop orders --type tables

Buckets of other types with the same name stay. Stop the bucket's writers first. After an interruption, the same command \
continues. The exit code is 4 if keys may be left; the indexes, settings and rules then stay too.";

const REPEAT: &str = "the same command continues";

/// Remove the keys, indexes, settings and rules of a bucket
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct DropArgs {
    #[command(flatten)]
    bucket: BucketArg,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// The longest time for each request, with retries
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    timeout: Duration,
}

struct Removal<'a> {
    bucket: BucketName,
    session: Session,
    member: MemberConnection,
    timeout: Duration,
    out: &'a Out,
}

pub async fn run(args: DropArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    if !args.yes && !out.can_ask() {
        return Err(
            Failure::usage("there is no terminal to ask for a confirmation").hint("use -y to drop without a question")
        );
    }
    let session = Session::open(global, args.timeout).await?;
    args.bucket.check_implied(global, &session).await?;
    let member = MemberConnection::open(global, STATUS_LIMIT).await?;
    let removal = Removal { bucket: args.bucket.name(), session, member, timeout: args.timeout, out };
    if !args.yes {
        out.confirm(&removal.question().await, "nothing was dropped")?;
    }
    let bucket = NamedBucket::of(&removal.bucket);
    let mut report = DropReport {
        bucket,
        deleted: 0,
        table: false,
        indexes: Vec::new(),
        settings: Vec::new(),
        rules: false,
        complete: false,
    };
    let result = removal.remove_all(&mut report, global).await;
    report.complete = result.is_ok();
    if report.complete || !report.is_empty() {
        out.print(&report)?;
    }
    if report.is_empty() {
        other_types::note_bucket(&removal.bucket, &removal.session, out).await;
    }
    result
}

impl Removal<'_> {
    async fn question(&self) -> String {
        let overview = self.member.control.try_ask(call::bucket_overview(), SIZES_TIMEOUT + STATUS_LIMIT).await;
        let facts = overview.ok().and_then(|mut overview| overview.buckets.remove(&self.bucket));
        let keys = facts
            .as_ref()
            .and_then(|facts| facts.size.as_ref())
            .map(|size| size.shown().0.keys)
            .filter(|keys| *keys > 0);
        let keys = keys.map(|keys| format!(" (about {})", starling_admin::units::count(keys))).unwrap_or_default();
        let regions = facts.iter().flat_map(|facts| &facts.linked_to);
        let elsewhere: String =
            regions.map(|region| format!(" The keys are also deleted in the region {region}.")).collect();
        format!(
            "This removes all keys{keys}, indexes, settings and rules of {}.{elsewhere} Drop it?",
            self.bucket.label()
        )
    }

    async fn remove_all(&self, report: &mut DropReport, global: &Global) -> Result<(), Failure> {
        if self.bucket.properties().holds_items() {
            report.table = self.delete_table().await?;
        } else {
            self.delete_keys(report).await?;
            self.drop_indexes(report).await?;
        }
        self.clear_settings(report, global).await?;
        self.reset_rules(report).await
    }

    /// False if there is no such table.
    async fn delete_table(&self) -> Result<bool, Failure> {
        match self.session.client().dynamodb("DeleteTable", &json!({ "TableName": self.bucket.as_str() })).await {
            Err(error) if error.code() == Some("ResourceNotFoundException") => Ok(false),
            Err(error) if error.code() == Some("AccessDeniedException") => Err(Failure::denied(error.to_string())),
            deleted => deleted.map(|_| true).map_err(|error| self.failure(error)),
        }
    }

    async fn delete_keys(&self, report: &mut DropReport) -> Result<(), Failure> {
        let deletion = delete_all::delete_every_key(&self.bucket, &self.session, self.timeout, self.out).await?;
        report.deleted = deletion.deleted;
        if let Some(failed) = deletion.failures.iter().find(|failed| is_undecided(failed)).or(deletion.failures.first())
        {
            let kind = if is_undecided(failed) || deletion.deleted == 0 { failed.kind } else { Kind::Failed };
            return Err(
                Failure::new(kind, format!("cannot delete {}: {}", failed.key.line(), failed.message)).hint(REPEAT)
            );
        }
        if deletion.may_be_incomplete {
            return Err(Failure::new(Kind::Incomplete, "keys may be left, because unreachable members may hold some")
                .hint("repeat the command when `starling cluster status` shows that all members are up"));
        }
        match other_types::has_keys(&self.session.client(), &self.bucket).await {
            Some(false) => {
                self.warn_of_absent_members().await;
                Ok(())
            }
            Some(true) => {
                Err(Failure::new(Kind::Incomplete, "keys are left, because they were written during the drop")
                    .hint("stop the bucket's writers, and repeat the command"))
            }
            None => Err(Failure::new(Kind::Incomplete, "cannot check whether keys are left").hint(REPEAT)),
        }
    }

    /// A listing finds every key that was written with the bucket's write quorum, but a write may have asked for a
    /// smaller quorum.
    async fn warn_of_absent_members(&self) {
        let Ok(view) = self.member.control.cluster(STATUS_LIMIT).await else { return };
        let is_up = |node| view.peers.iter().any(|peer| peer.node == node && peer.alive);
        let is_absent = !self.member.layout.members().iter().all(|member| is_up(member.node));
        if is_absent && !self.bucket.properties().uses_paxos() {
            self.out.warn(
                "a member is unreachable, and may hold keys of sloppy writes or writes with `w=one`: repeat the command when \
                 `starling cluster status` shows that all members are up",
            );
        }
    }

    async fn drop_indexes(&self, report: &mut DropReport) -> Result<(), Failure> {
        if !self.bucket.properties().has_indexes() {
            return Ok(());
        }
        let bucket = self.session.bucket(&self.bucket);
        for index in bucket.indexes().await.map_err(|error| self.failure(error))? {
            bucket.drop_index(index.name()).await.map_err(|error| self.failure(error))?;
            report.indexes.push(index.name().to_owned());
        }
        Ok(())
    }

    /// The marks stay, because another region may still hold restored keys, and the ordered bucket may still overwrite.
    async fn clear_settings(&self, report: &mut DropReport, global: &Global) -> Result<(), Failure> {
        let settings = self.member.control.settings(STATUS_LIMIT).await;
        let settings = settings.map_err(|error| self.member.failure(error, Intent::Read))?;
        let registers = settings.registers(&self.bucket).into_iter().flatten();
        let set = registers.filter(|(name, register)| register.text.is_some() && !AnySetting::is_mark(name));
        let changes: Changes = set.map(|(name, _)| (name.clone(), None)).collect();
        if !changes.is_empty() {
            let names = changes.keys().filter(|name| !AnySetting::is_hidden(name)).cloned().collect();
            super::set(global, &self.bucket, Default::default(), changes, SettingsOptions::default(), self.out).await?;
            report.settings = names;
        }
        Ok(())
    }

    async fn reset_rules(&self, report: &mut DropReport) -> Result<(), Failure> {
        let owner = self.bucket.rules_owner().into_owned();
        let has_rules = self.member.layout.buckets_with_other_rules().any(|bucket| *bucket == owner);
        if self.bucket.properties().rules == RulesSource::Cluster || !has_rules {
            return Ok(());
        }
        if let Some(reason) = self.why_rules_stay(&owner, report).await? {
            self.out.warn(format!("the rules of {owner} stay, because {reason}"));
            return Ok(());
        }
        let newest = self.member.control.transition(STATUS_LIMIT).await;
        self.wait_for_layout(newest.map_err(|error| self.member.failure(error, Intent::Read))?.newest).await?;
        let changed =
            self.member.control.try_ask(call::change_rules(owner, BucketRules::default()), self.timeout).await;
        let changed = changed.map_err(|error| Failure::from_error(error, Intent::Write(None), &self.member.names))?;
        let layout =
            changed.ok_or_else(|| Failure::failed("another change of the ring was chosen first").hint(REPEAT))?;
        self.wait_for_layout(layout).await?;
        report.rules = true;
        Ok(())
    }

    /// Rules are part of the layout, and the ring takes one change at a time.
    async fn wait_for_layout(&self, layout: LayoutVersion) -> Result<(), Failure> {
        let address = self.member.control.address();
        let settled =
            ring_change::wait_settled(|| network::connect(address), layout, deadline_in(self.timeout), |_| {});
        settled.await.map_err(|error| self.member.failure(error, Intent::Read).hint(REPEAT))
    }

    /// The plain and the ordered bucket of a name share their rules.
    async fn why_rules_stay(&self, owner: &BucketName, report: &DropReport) -> Result<Option<String>, Failure> {
        if *owner != self.bucket && report.is_empty() {
            return Ok(Some(format!("they belong to the plain bucket: drop it with `--type {}`", owner.bucket_type())));
        }
        let settings = self.member.control.settings(STATUS_LIMIT).await;
        let settings = settings.map_err(|error| self.member.failure(error, Intent::Read))?;
        for other in owner.sharing_rules().iter().filter(|other| **other != self.bucket) {
            if settings.configured_buckets().any(|configured| configured == other)
                || other_types::is_in_use(other, &self.session).await != Some(false)
            {
                return Ok(Some(format!("{} uses them too", other.label())));
            }
        }
        let overview = self.member.control.try_ask(call::bucket_overview(), SIZES_TIMEOUT + STATUS_LIMIT).await;
        let overview = overview.map_err(|error| Failure::from_error(error, Intent::Read, &self.member.names))?;
        Ok(overview.buckets.get(owner).and_then(|facts| facts.linked_to.first()).map(|region| {
            format!(
                "the region {region} must have the same rules: change them in each region with `starling bucket set`"
            )
        }))
    }

    fn failure(&self, error: starling_client::Error) -> Failure {
        Failure::from_error(error, Intent::Write(None), &self.session.names)
    }
}
