//! `starling bucket`: list buckets, change their rules and settings, and drop them.

mod drop;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use bytesize::ByteSize;
use clap::{Args, Subcommand, ValueEnum};
use starling_admin::bucket::{BucketReport, BucketsReport};
use starling_admin::bucket_overview::Overview;
use starling_admin::names::Names;
use starling_admin::probe::STATUS_LIMIT;
use starling_admin::units::millis;
use starling_client::{ClientError, ControlClient, ErrorKind};
use starling_core::access::{Need, Rights};
use starling_core::bucket_type::{RulesSource, TypeProperties};
use starling_core::change::Change;
use starling_core::layout::{BucketRules, Layout};
use starling_core::name::{BucketName, BucketType};
use starling_core::object::SiblingMode;
use starling_core::quorum::{Level, Quorum, ReplicaCount};
use starling_core::settings::{AnySetting, Changes, Registers, Setting, Settings};
use starling_core::wall::Lifetime;
use starling_proto::access::WhoamiReply;
use starling_proto::control::{
    OVERWRITE_TIMEOUT, SETTINGS_TIMEOUT, SIZES_TIMEOUT, SYNC_TIMEOUT, SettingsChange, SettingsOptions, call,
};

use crate::args::{BucketArg, Global, parse_duration, type_parser_where};
use crate::commands::cluster::{parse_replicas, run_stage};
use crate::commands::other_types;
use crate::connect::admin::may_read_metrics;
use crate::connect::member::MemberConnection;
use crate::connect::session::{Session, impossible};
use crate::output::{Failure, Intent, Kind, Out};
use crate::report::bucket::OverwriteReport;

const EXAMPLES: &str = "\
Examples:
  starling bucket list
  starling bucket show carts
  starling bucket set sessions --r one --ttl 30m
  starling bucket set carts --feed on
  starling bucket set carts --sloppy on
  starling bucket set views --type counters --ttl 1h
  starling bucket overwrite sessions --ttl 30m
  starling bucket set sessions --replicas 2 --siblings last-write-wins
  starling cluster commit --wait
  starling bucket drop drafts

The rules, --replicas and --siblings, are part of the layout: they are staged, `cluster plan` shows their effect, and `cluster \
commit` applies them. The other options are settings: they need a majority of the members, and take effect at once on all \
reachable nodes. \
A bucket with a --type has settings of its own, but no rules of its own. The type `ordered` follows the rules of the \
plain bucket with the same name.";

const OVERWRITE_EXAMPLES: &str = "\
Examples:
  starling bucket overwrite sessions --ttl 30m
  starling bucket overwrite cache
  starling bucket overwrite readings --type ordered --ttl 30d

Each put then replaces the value of its key. Of concurrent writes, and of siblings that a key has already, only the last one \
is kept. The command needs no commit, and can be repeated. `starling bucket set --siblings keep` stages the way back.

The plain and the ordered bucket of a name share their rules. So without --both-types, the command fails if the other bucket \
has keys. Afterwards, the other bucket refuses values until it is made overwriting too. Only the bucket of --type \
gets the TTL.";

/// `bucket set` has no `--timeout`, so this limits its look at the buckets of other types.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// List buckets, change their rules and settings, and drop them
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct BucketArgs {
    #[command(subcommand)]
    command: BucketCommand,
}

#[derive(Debug, Subcommand)]
enum BucketCommand {
    /// Show every bucket and table, with its size, rules, indexes, links and last backup
    #[command(after_help = "Examples:\n  starling bucket list\n  \
                            starling bucket list -o json | jq '.overview.buckets[] | {bucket, size}'")]
    List {
        /// If the node cannot tell which buckets have keys, list only those with rules or settings
        #[arg(long)]
        allow_incomplete: bool,
        #[command(flatten)]
        minority: AllowMinority,
    },
    /// Show the rules and settings of one bucket
    #[command(after_help = "Examples:\n  starling bucket show carts")]
    Show {
        #[command(flatten)]
        bucket: BucketArg,
        #[command(flatten)]
        minority: AllowMinority,
    },
    Set(SetArgs),
    Overwrite(OverwriteArgs),
    Drop(drop::DropArgs),
}

#[derive(Debug, Clone, Copy, Args)]
struct AllowMinority {
    /// Show the node's settings even if it reaches no majority of the members. They may be out of date
    #[arg(long)]
    allow_minority: bool,
}

/// Make a bucket last-write-wins at once, for sessions and caches
#[derive(Debug, Args)]
#[command(after_help = OVERWRITE_EXAMPLES)]
struct OverwriteArgs {
    /// The bucket's name
    bucket: BucketName,
    /// The bucket type
    #[arg(long = "type", value_name = "TYPE", default_value_t, value_parser = type_parser_where(TypeProperties::has_siblings))]
    bucket_type: BucketType,
    /// Make both the plain and the ordered bucket of this name last-write-wins
    #[arg(long)]
    both_types: bool,
    /// The default TTL of values that are written from now on, such as 30m [default: as it is]
    #[arg(long, value_name = "DURATION", value_parser = parse_valid_ttl)]
    ttl: Option<Duration>,
    /// The longest time for the command, with retries
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    timeout: Duration,
}

/// Stage new rules for a bucket, or change its settings
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[group(required = true, multiple = true, id = "what", args = [
    "replicas", "siblings", "r", "pr", "w", "pw", "sloppy", "ttl", "max_siblings", "max_object_size", "feed",
])]
struct SetArgs {
    #[command(flatten)]
    bucket: BucketArg,
    #[command(flatten)]
    rules: RulesArgs,
    #[command(flatten)]
    settings: SettingsArgs,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Rules, applied by the next commit")]
struct RulesArgs {
    /// Replicas of each object, at most as many as the cluster has; `cluster` for the cluster's number
    #[arg(long, value_name = "N", value_parser = parse_copies)]
    replicas: Option<Copies>,
    /// What happens to concurrent writes
    #[arg(long, value_enum, value_name = "MODE")]
    siblings: Option<Siblings>,
}

const RULES: [&str; 2] = ["replicas", "siblings"];

#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Settings, applied at once; `default` clears one")]
struct SettingsArgs {
    /// The default read quorum: a number, one, quorum or all
    #[arg(long, value_name = "LEVEL", conflicts_with_all = RULES)]
    r: Option<Level>,
    /// The default number of primaries in a read quorum: a number from 0, one, quorum or all. Unless it is set, it equals r
    #[arg(long, value_name = "LEVEL", conflicts_with_all = RULES)]
    pr: Option<Level>,
    /// The default write quorum: a number, one, quorum or all; at most the number of replicas
    #[arg(long, value_name = "LEVEL", conflicts_with_all = RULES)]
    w: Option<Level>,
    /// The default number of primaries in a write quorum: a number from 0, one, quorum or all. Unless it is set, it equals w
    #[arg(long, value_name = "LEVEL", conflicts_with_all = RULES)]
    pw: Option<Level>,
    /// Whether fallbacks count in place of primaries: `on` sets pr and pw to 0, and `off` clears both. A sloppy bucket survives
    /// more failures, but its reads may miss acknowledged writes
    #[arg(long, value_name = "STATE", value_parser = parse_sloppy, conflicts_with_all = RULES, conflicts_with_all = ["pr", "pw"])]
    sloppy: Option<Level>,
    /// The default TTL, such as 30m or 7days; `never` for none
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl, conflicts_with_all = RULES)]
    ttl: Option<Text>,
    /// The maximum number of siblings of a key: writes that add another one are refused
    #[arg(long, value_name = "COUNT", value_parser = parse_count, conflicts_with_all = RULES)]
    max_siblings: Option<Text>,
    /// The maximum size of all siblings of a key, such as 64KiB: writes that add more are refused
    #[arg(long, value_name = "SIZE", value_parser = parse_size, conflicts_with_all = RULES)]
    max_object_size: Option<Text>,
    /// Whether the nodes log the bucket's changes for `starling watch`: on or off. Turning it off makes all cursors expire
    #[arg(long, value_name = "STATE", value_parser = parse_feed, conflicts_with_all = RULES)]
    feed: Option<Text>,
    /// Change the settings even if the node reaches no majority of the members. The other members keep their settings
    /// until they are back, and the change is lost if the members that have it lose their disks
    #[arg(long, conflicts_with_all = RULES)]
    allow_minority: bool,
}

/// A value in the form that nodes store. None clears the setting.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Text(Option<String>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Copies {
    AsTheCluster,
    These(ReplicaCount),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Siblings {
    /// Keep all values until a later write replaces them
    Keep,
    /// Keep the last value, by the clocks of the nodes, and lose the others
    LastWriteWins,
}

pub async fn run(args: BucketArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    match args.command {
        BucketCommand::List { allow_incomplete, minority } => {
            let member = MemberConnection::open(global, STATUS_LIMIT).await?;
            let found = member.control.try_ask(call::bucket_overview(), SIZES_TIMEOUT + STATUS_LIMIT).await;
            let (layout, settings, names) = current_settings(member, minority).await?;
            if let Err(error) = &found
                && !allow_incomplete
            {
                return Err(Failure::new(Kind::Incomplete, format!("cannot tell which buckets have keys: {error}"))
                    .hint("--allow-incomplete lists only the buckets with rules or settings"));
            }
            let found =
                found.inspect_err(|error| out.warn(format!("only buckets with rules or settings are listed: {error}")));
            let overview = found.ok().map(|found| Overview::new(found, &layout, &settings));
            out.print(&BucketsReport { overview, ..BucketsReport::new(&layout, &settings, &names) })?;
        }
        BucketCommand::Show { bucket, minority } => {
            let bucket = bucket.name();
            let member = MemberConnection::open(global, STATUS_LIMIT).await?;
            check_visible(&member.control, &bucket).await?;
            let (layout, settings, names) = current_settings(member, minority).await?;
            let report = BucketReport::new(&layout, &bucket, settings.registers(&bucket), &names);
            out.print(&report)?;
            let has_rules = layout.buckets_with_other_rules().any(|owner| *owner == *bucket.rules_owner());
            if !has_rules && report.settings_in_force().is_empty() {
                note_if_unused(&bucket, global, out).await;
            }
        }
        BucketCommand::Set(args) => stage_or_set(args, global, out).await?,
        BucketCommand::Overwrite(args) => overwrite(args, global, out).await?,
        BucketCommand::Drop(args) => drop::run(args, global, out).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// For a bucket without rules and settings. Every name has default rules, so a misspelt name looks like a bucket.
async fn note_if_unused(bucket: &BucketName, global: &Global, out: &Out) {
    // A refused listing would stand in the audit log.
    let may_list = async || {
        let member = MemberConnection::open(global, other_types::TIMEOUT).await.ok()?;
        let login = member.control.ask(call::whoami(), other_types::TIMEOUT).await.ok()?;
        Some(login.user.is_none() || Rights::of_user(login.grants).allows(&Need::List(bucket.clone())))
    };
    if !out.is_json()
        && may_list().await == Some(true)
        && let Ok(session) = Session::open(global, other_types::TIMEOUT).await
        && other_types::is_in_use(bucket, &session).await == Some(false)
    {
        out.warn(format!(
            "{} has neither keys nor rules: `starling bucket list` shows the buckets that do",
            bucket.label()
        ));
        other_types::note_bucket(bucket, &session, out).await;
    }
}

async fn stage_or_set(SetArgs { bucket, rules, settings }: SetArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    let (named, bucket) = (&bucket, bucket.name());
    if let Some(reason) = bucket.properties().why_no_rules()
        && (rules.replicas.is_some() || rules.siblings.is_some())
    {
        let hint = match bucket.properties().rules {
            RulesSource::PlainBucket => format!("leave out --type for this bucket: {reason}"),
            RulesSource::Own | RulesSource::Cluster => format!("leave them out for this bucket: {reason}"),
        };
        return Err(
            Failure::usage(format!("--replicas and --siblings do not apply to {}", bucket.bucket_type())).hint(hint)
        );
    }
    let options = SettingsOptions { allow_minority: settings.allow_minority };
    let levels = settings.levels();
    let changes = settings.changes();
    if changes.is_empty() {
        let member = MemberConnection::open(global, STATUS_LIMIT).await?;
        if rules.siblings == Some(Siblings::LastWriteWins) {
            prepare_overwriting(&bucket, &member).await?;
        }
        let rules = rules.applied_to(member.layout.rules(&bucket));
        run_stage(vec![Change::Bucket { bucket, rules }], global, out).await?;
        return Ok(());
    }
    if named.bucket_type.is_none() {
        // This fails at once, and with the better error, if no member answers.
        MemberConnection::open(global, STATUS_LIMIT).await?;
        if let Ok(session) = Session::open(global, CHECK_TIMEOUT).await {
            named.check_implied(global, &session).await?;
        }
    }
    let (layout, registers, names) = set(global, &bucket, levels, changes, options, out).await?;
    out.print(&BucketReport::new(&layout, &bucket, Some(&registers), &names))?;
    Ok(())
}

/// Protects the ordered bucket of that name, as `bucket overwrite` does. A node of release 5 does not know the call.
async fn prepare_overwriting(plain: &BucketName, member: &MemberConnection) -> Result<(), Failure> {
    match member.control.try_ask(call::prepare_overwriting(plain.clone()), OVERWRITE_TIMEOUT + STATUS_LIMIT).await {
        Err(error) if error.kind() != ErrorKind::Unsupported => {
            Err(Failure::from_error(error, Intent::Read, &member.names))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

async fn overwrite(args: OverwriteArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    let session = Session::open(global, args.timeout).await?;
    let failure = |error| Failure::from_error(error, Intent::Write(None), &session.names);
    let mut changed = false;
    if args.both_types {
        changed |= commit_overwriting(&args.bucket, global, session.time_left()).await?;
        for bucket in args.bucket.sharing_rules() {
            changed |= session.bucket(&bucket).ensure_overwriting(None).await.map_err(failure)?;
        }
    }
    let named = session.bucket(&args.bucket.clone().with_type(args.bucket_type));
    changed |= named.ensure_overwriting(args.ttl).await.map_err(failure)?;
    out.print(&OverwriteReport { bucket: args.bucket.to_string(), changed, ttl_ms: args.ttl.map(millis) })
}

/// Changes the sibling mode, even if both types have keys. False if the bucket has that mode already.
async fn commit_overwriting(plain: &BucketName, global: &Global, timeout: Duration) -> Result<bool, Failure> {
    let member = MemberConnection::open(global, STATUS_LIMIT).await?;
    let rules = BucketRules { mode: SiblingMode::LastWriteWins, ..member.layout.rules(plain) };
    if rules == member.layout.rules(plain) {
        return Ok(false);
    }
    let chosen = member.control.try_ask(call::change_rules(plain.clone(), rules), timeout).await;
    let chosen = chosen.map_err(|error| Failure::from_error(error, Intent::Write(None), &member.names))?;
    chosen
        .map(|_| true)
        .ok_or_else(|| Failure::failed("another change of the ring was chosen first").hint("repeat the command"))
}

/// The settings of the buckets that the user may see.
async fn current_settings(
    member: MemberConnection,
    minority: AllowMinority,
) -> Result<(Arc<Layout>, Settings, Names), Failure> {
    let layout = Arc::clone(&member.layout);
    let settings = read_settings(&member.control, minority).await;
    let settings = settings.map_err(|error| member.failure(error, Intent::Read))?;
    Ok((layout, settings, names_of(member).await))
}

/// A node of release 5 cannot tell whether its settings are current.
async fn read_settings(control: &ControlClient, minority: AllowMinority) -> Result<Settings, ClientError> {
    if !minority.allow_minority {
        match control.try_ask(call::current_settings(), SYNC_TIMEOUT + STATUS_LIMIT).await {
            Err(error) if error.kind() == ErrorKind::Unsupported => {}
            answer => return answer.map_err(|error| error.into_details()),
        }
    }
    control.settings(STATUS_LIMIT).await
}

/// Fails if the user may not see the bucket, because the bucket would seem to have no settings. Errors of `whoami` are
/// ignored, because the node still hides the settings.
async fn check_visible(control: &ControlClient, bucket: &BucketName) -> Result<(), Failure> {
    match control.ask(call::whoami(), STATUS_LIMIT).await {
        Ok(WhoamiReply { user: Some(user), grants, .. }) if !Rights::of_user(grants.iter().cloned()).sees(bucket) => {
            Err(Failure::denied(format!("permission denied: {user} has no permission on `{bucket}`")))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

async fn set(
    global: &Global,
    bucket: &BucketName,
    [r, pr, w, pw]: [Level; 4],
    changes: Changes,
    options: SettingsOptions,
    out: &Out,
) -> Result<(Arc<Layout>, Registers, Names), Failure> {
    let member = MemberConnection::open(global, STATUS_LIMIT).await?;
    let layout = Arc::clone(&member.layout);
    let copies = layout.replicas_of(bucket);
    let possible = Quorum::of_read(r, pr, copies).and(Quorum::of_write(w, pw, copies));
    possible.map_err(impossible)?;
    let change = call::change_settings(SettingsChange { bucket: bucket.clone(), changes }, options);
    let registers = member.control.try_ask(change, SETTINGS_TIMEOUT + STATUS_LIMIT).await;
    let registers = registers.map_err(|error| member.failure(error.into_details(), Intent::Write(None)))?;
    // The change is already stored. If `sync_bucket` fails or is unsupported, gossip spreads the change within seconds.
    for name in member.control.try_ask(call::sync_bucket(bucket.clone()), 2 * SYNC_TIMEOUT).await.unwrap_or_default() {
        out.note(format!("{name} has not confirmed the change, and uses its old settings until gossip reaches it"));
    }
    Ok((layout, registers, names_of(member).await))
}

/// Takes the names of nodes from the layout log if possible, because the log also names former members and lost disks.
async fn names_of(MemberConnection { control, names, .. }: MemberConnection) -> Names {
    if !may_read_metrics(&control).await {
        return names;
    }
    control.layout_log(STATUS_LIMIT).await.map_or(names, |log| Names::of_log(&log))
}

impl RulesArgs {
    /// Rules that are not given stay as they are.
    fn applied_to(&self, before: BucketRules) -> BucketRules {
        let replicas = match self.replicas {
            Some(Copies::AsTheCluster) => None,
            Some(Copies::These(replicas)) => Some(replicas),
            None => before.replicas,
        };
        let mode = match self.siblings {
            Some(Siblings::Keep) => SiblingMode::Keep,
            Some(Siblings::LastWriteWins) => SiblingMode::LastWriteWins,
            None => before.mode,
        };
        BucketRules { replicas, mode }
    }
}

impl SettingsArgs {
    fn levels(&self) -> [Level; 4] {
        [self.r, self.pr, self.w, self.pw].map(Option::unwrap_or_default)
    }

    /// The settings that are given.
    fn changes(self) -> Changes {
        let level = |level: Level| Text((level != Level::Default).then(|| level.to_string()));
        let given = [
            (Setting::R.name(), self.r.map(level)),
            (Setting::Pr.name(), self.pr.or(self.sloppy).map(level)),
            (Setting::W.name(), self.w.map(level)),
            (Setting::Pw.name(), self.pw.or(self.sloppy).map(level)),
            (Setting::Ttl.name(), self.ttl),
            (Setting::MaxSiblings.name(), self.max_siblings),
            (Setting::MaxObjectSize.name(), self.max_object_size),
            (AnySetting::FEED, self.feed),
        ];
        given.into_iter().filter_map(|(name, text)| Some((name.to_owned(), text?.0))).collect()
    }
}

fn parse_copies(text: &str) -> Result<Copies, String> {
    match text {
        "cluster" => Ok(Copies::AsTheCluster),
        count => parse_replicas(count).map(Copies::These),
    }
}

fn parse_ttl(text: &str) -> Result<Text, String> {
    match text {
        "never" => Ok(Text(None)),
        other => or_default(other, |text| Ok(parse_valid_ttl(text)?.as_millis().to_string())),
    }
}

fn parse_valid_ttl(text: &str) -> Result<Duration, String> {
    Ok(Lifetime::try_from(parse_duration(text)?).map_err(|error| error.to_string())?.get())
}

fn parse_count(text: &str) -> Result<Text, String> {
    let expected = || "expected a number, or default".to_owned();
    or_default(text, |text| text.parse().map(|count: usize| count.to_string()).map_err(|_| expected()))
}

fn parse_size(text: &str) -> Result<Text, String> {
    let expected = || "expected a size such as 64KiB, or default".to_owned();
    or_default(text, |text| text.parse().map(|ByteSize(bytes)| bytes.to_string()).map_err(|_: String| expected()))
}

/// The level of `pr` and `pw`.
fn parse_sloppy(text: &str) -> Result<Level, String> {
    match text {
        "on" => Ok(Level::SLOPPY),
        "off" | "default" => Ok(Level::Default),
        _ => Err("expected on or off".to_owned()),
    }
}

fn parse_feed(text: &str) -> Result<Text, String> {
    let expected = || "expected on or off".to_owned();
    or_default(text, |text| AnySetting::Feed.check(text).map(|()| text.to_owned()).map_err(|_| expected()))
}

fn or_default(text: &str, parse: impl FnOnce(&str) -> Result<String, String>) -> Result<Text, String> {
    if text == "default" { Ok(Text(None)) } else { parse(text).map(|text| Text(Some(text))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_that_are_not_given_stay() {
        let two = BucketRules { replicas: Some(ReplicaCount::try_from(2).unwrap()), mode: SiblingMode::LastWriteWins };
        let set = |replicas, siblings| RulesArgs { replicas, siblings };
        assert_eq!(set(None, Some(Siblings::Keep)).applied_to(two), BucketRules { mode: SiblingMode::Keep, ..two });
        assert_eq!(set(Some(Copies::AsTheCluster), None).applied_to(two), BucketRules { replicas: None, ..two });
        assert_eq!(parse_copies("3"), Ok(Copies::These(ReplicaCount::DEFAULT)));
        assert!(parse_copies("9").is_err());
    }

    #[test]
    fn sloppy_sets_or_clears_both_numbers_of_primaries() {
        for (state, level) in [("on", Some("0")), ("off", None)] {
            let given = SettingsArgs { sloppy: parse_sloppy(state).ok(), ..SettingsArgs::default() };
            let expected = ["pr", "pw"].map(|name| (name.to_owned(), level.map(str::to_owned)));
            assert_eq!(given.changes(), Changes::from(expected));
        }
        assert!(parse_sloppy("yes").is_err());
    }

    #[test]
    fn settings_are_converted_to_the_form_of_the_nodes() {
        let text = |text: &str| Ok(Text(Some(text.to_owned())));
        assert_eq!(
            (parse_ttl("30m"), parse_size("64KiB"), parse_count("7")),
            (text("1800000"), text("65536"), text("7"))
        );
        assert_eq!((parse_ttl("never"), parse_ttl("default")), (Ok(Text(None)), Ok(Text(None))));
        assert!(parse_ttl("200years").is_err() && parse_ttl("0s").is_err() && parse_count("few").is_err());
        assert!(parse_feed("off") == text("off") && parse_feed("yes").is_err());
        let given = SettingsArgs {
            r: Some(Level::One),
            w: Some(Level::Default),
            ttl: parse_ttl("1s").ok(),
            max_object_size: parse_size("default").ok(),
            feed: parse_feed("on").ok(),
            ..SettingsArgs::default()
        };
        let expected =
            [("r", Some("one")), ("w", None), ("ttl", Some("1000")), ("max_object_size", None), ("feed", Some("on"))];
        let expected = expected.map(|(name, text)| (name.to_owned(), text.map(str::to_owned)));
        assert_eq!(given.changes(), Changes::from(expected));
    }
}
