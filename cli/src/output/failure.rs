//! Failures: the message, what to do next, and the exit code.

use std::process::ExitCode;
use std::{fmt, io};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_admin::names::Names;
use starling_backup::BackupError;
use starling_client::{ClientError, ErrorKind};
use starling_core::ids::RequestId;
use starling_core::name::BucketName;
use starling_core::quorum::Quorum;
use starling_core::report::{Outcome, ReplicaReport, Role};
use starling_core::strict::InvalidOperation;
use starling_import::ImportError;
use starling_local::{InvalidShape, LocalError, PortBusy, PortHolder};
use starling_proto::data::TOO_FEW_PRIMARIES;
use starling_proto::region::{BUCKET_FILLING, REGIONS_NOT_MET};
use starling_proto::strict::{PARTITION_CLOSED, REQUEST_FORGOTTEN};
use starling_proto::transaction::KEY_BUSY;
use starling_security::SecurityError;

use crate::output::explain::{self, ReplicaResult};
use crate::output::page::{Page, Report};
use crate::output::terminal::Tone;

/// Exit codes. The others follow from [`Kind::code`].
pub const FAILED: u8 = 1;
pub const NOT_FOUND: u8 = 3;
pub const UNDECIDED: u8 = 4;

/// Each kind has an exit code. A missing key is not a failure: `get` prints its usual output with `"found": false`, and
/// exits with 3.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The arguments, the environment or the configuration file are invalid.
    Usage,
    /// The cluster refused the request. Change the request before you repeat it.
    Refused,
    /// The condition of a write was not met, and nothing was written.
    ConditionNotMet,
    /// The credentials or the TLS handshake were refused, or the user lacks the permission. Nothing was done.
    Denied,
    /// A problem on this machine, such as a file, a process or a port.
    Failed,
    /// A node reports an internal error.
    Internal,
    /// Too few replicas answered a read or a strict write. Nothing was written.
    QuorumNotMet,
    /// Too few primaries of the key are up, and nothing was written.
    TooFewPrimaries,
    /// A conditional write is stored, but so is a concurrent write. Do not repeat the command: resolve the key's siblings.
    ConcurrentWrite,
    /// The write may survive or not.
    OutcomeUnknown,
    /// An increment has counted once or not at all. Repeating the command may count it twice.
    IncrementUnknown,
    /// An increment has counted in this region, but too few other regions have confirmed it. Do not repeat the command.
    IncrementNotReplicated,
    /// Too few nodes are up for a complete answer.
    Incomplete,
    /// The nodes do not belong to a cluster yet.
    NoCluster,
    /// No node accepted the request, and nothing was done.
    Unreachable,
    /// The changes after the cursor of `watch` are no longer known. Watch again from `start`.
    CursorExpired,
    /// The sum of `strict add` or `transact --add` would be outside its bounds, and nothing was written.
    OutOfBounds,
    /// The lock has another holder.
    LockHeld,
    /// The token no longer holds the lock. `lock run` says whether it could stop its job.
    LockLost,
    /// Transactions have blocked a key until the timeout, and nothing was done.
    KeyBusy,
    /// A transaction with other actions has used the name, and nothing was written.
    NameInUse,
    /// The user has not confirmed the command.
    #[schemars(skip)]
    Declined,
    /// The reader of standard output, such as `head`, has ended. This is not an error.
    #[schemars(skip)]
    ReaderGone,
}

impl Kind {
    pub fn code(self) -> u8 {
        match self {
            Kind::ReaderGone => 0,
            Kind::Refused | Kind::Failed | Kind::Internal | Kind::NameInUse | Kind::Declined => FAILED,
            Kind::Usage => 2,
            Kind::QuorumNotMet
            | Kind::ConcurrentWrite
            | Kind::OutcomeUnknown
            | Kind::IncrementUnknown
            | Kind::IncrementNotReplicated
            | Kind::Incomplete => UNDECIDED,
            Kind::NoCluster | Kind::Unreachable | Kind::TooFewPrimaries | Kind::KeyBusy => 5,
            Kind::ConditionNotMet | Kind::OutOfBounds | Kind::LockHeld => 6,
            Kind::Denied => 7,
            Kind::CursorExpired => 8,
            Kind::LockLost => 9,
        }
    }

    /// Whether a retry may succeed.
    pub fn is_transient(self) -> bool {
        matches!(
            self,
            Kind::Unreachable | Kind::TooFewPrimaries | Kind::KeyBusy | Kind::QuorumNotMet | Kind::OutcomeUnknown
        )
    }
}

/// Writes the same name as in JSON.
impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Failure {
    /// It decides the exit code.
    pub kind: Kind,
    /// For people.
    pub message: String,
    /// What to do next, or `null`.
    pub hint: Option<String>,
    /// Only if a quorum was not met: what each replica did.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<ReplicaResult>,
    /// Only for a write with an unknown outcome: the id with which it can be repeated safely.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
    /// Only if an action of a transaction has failed: its position, from 0. The message counts from 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<u16>,
    /// Only with `name_in_use`: whether the first transaction with that name has committed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub committed: Option<bool>,
}

/// What a request was meant to do. After a timeout, a read can simply be repeated; a write may have been applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    Read,
    Write(Option<RequestId>),
}

impl Failure {
    pub fn new(kind: Kind, message: impl Into<String>) -> Failure {
        let message = message.into();
        Failure { kind, message, hint: None, replicas: Vec::new(), request: None, action: None, committed: None }
    }

    pub fn usage(message: impl Into<String>) -> Failure {
        Failure::new(Kind::Usage, message)
    }

    pub fn failed(message: impl Into<String>) -> Failure {
        Failure::new(Kind::Failed, message)
    }

    pub fn no_cluster(node: impl fmt::Display) -> Failure {
        Failure::new(Kind::NoCluster, format!("{node} does not belong to a cluster yet"))
            .hint("`starling cluster status` shows whether to join its peers or to create one")
    }

    /// A permission is missing.
    pub fn denied(message: impl Into<String>) -> Failure {
        Failure::new(Kind::Denied, message).hint(
            "`starling whoami` shows your permissions; an administrator adds a role with `starling user grant`, or at the \
                   OpenID issuer if roles come from there",
        )
    }

    /// A certificate, key or secret that the options name cannot be used.
    pub fn wrong_file(error: SecurityError) -> Failure {
        Failure { kind: Kind::Usage, ..error.into() }
    }

    pub fn hint(self, hint: impl Into<String>) -> Failure {
        Failure { hint: Some(hint.into()), ..self }
    }

    /// Replaces the hint if the failure is of this kind.
    pub fn hint_for(self, kind: Kind, hint: impl Into<String>) -> Failure {
        if self.kind == kind { self.hint(hint) } else { self }
    }

    /// An I/O error, with the message "cannot {doing}: …".
    pub fn io(doing: impl fmt::Display, error: &io::Error) -> Failure {
        let failure = Failure::failed(format!("cannot {doing}: {error}"));
        match error.kind() {
            io::ErrorKind::ReadOnlyFilesystem => {
                failure.hint("use a path that can be written, such as one on a volume")
            }
            _ => failure,
        }
    }

    /// Standard output cannot be written.
    pub fn output(error: &io::Error) -> Failure {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Failure::new(Kind::ReaderGone, "nobody reads the output"),
            _ => Failure::io("write the output", error),
        }
    }

    pub fn from_clap(error: &clap::Error) -> Failure {
        let text = error.render().to_string();
        // The first line, and the indented list below it.
        let (first, rest) = text.split_once('\n').unwrap_or((&text, ""));
        let listed = rest.lines().take_while(|line| line.starts_with("  ")).map(str::trim);
        let message = std::iter::once(first.trim_start_matches("error: ")).chain(listed).collect::<Vec<_>>().join(" ");
        let tip = text.lines().find_map(|line| line.trim().strip_prefix("tip: "));
        Failure::usage(message).hint(tip.unwrap_or("see `--help`"))
    }

    /// Like [`Failure::from_client`], with the kinds that [`ClientError`] lacks.
    pub fn from_error(error: starling_client::Error, intent: Intent, names: &Names) -> Failure {
        if error.code() == Some(KEY_BUSY) && matches!(error.details(), ClientError::Unavailable { .. }) {
            return Failure::new(Kind::KeyBusy, "nothing was done: transactions have blocked a key until the timeout")
                .hint("try again; if the key stays busy, `starling doctor` shows whether a transaction is stuck");
        }
        let (kind, advice) = (error.kind(), error.advice());
        let region_hint = region_hint(&error, intent);
        let lacks_primaries = error.code() == Some(TOO_FEW_PRIMARIES);
        let is_forgotten = error.code() == Some(REQUEST_FORGOTTEN);
        let mut failure = Failure::from_client(error.into_details(), intent, names);
        failure.hint = region_hint.or(failure.hint);
        match kind {
            ErrorKind::IncrementUnknown => Failure { kind: Kind::IncrementUnknown, ..failure }.hint(advice),
            ErrorKind::IncrementNotReplicated => Failure { kind: Kind::IncrementNotReplicated, ..failure },
            ErrorKind::ConcurrentWrite => Failure { kind: Kind::ConcurrentWrite, request: None, ..failure }.hint(
                "the value is stored, but not alone: `starling get` shows the siblings, and `starling put --resolve` \
                 replaces them",
            ),
            ErrorKind::Unsupported => failure.hint(advice),
            _ if is_forgotten => failure.hint(advice),
            _ if lacks_primaries => Failure { kind: Kind::TooFewPrimaries, ..failure }.hint(
                "nothing was done: `starling cluster status` shows which nodes are down. With `--w one`, a write needs one \
                 primary. With --sloppy, it needs no primary if the key has fallbacks. With either option, reads may miss \
                 the write until the primaries are back",
            ),
            _ => failure,
        }
    }

    /// Like [`Failure::from_error`], for a strict key or a lock.
    pub fn from_strict(error: starling_client::Error, intent: Intent, names: &Names) -> Failure {
        if let ClientError::ReadQuorumNotMet { quorum, counted, .. } = error.details() {
            let (answered, wanted) = (counted.primaries, quorum.replicas());
            let (reason, need) = match wanted {
                1 => ("no primary has answered".to_owned(), "one"),
                _ => (format!("no majority: {wanted} primaries must answer, and {answered} did"), "a majority"),
            };
            let hint =
                format!("the key needs {need} of its primaries: `starling cluster status` shows which nodes are down");
            let message = format!("nothing was done: {reason}");
            return Failure { message, ..Failure::from_error(error, intent, names) }.hint(hint);
        }
        let (kind, advice) = (error.kind(), error.advice());
        let has_own_advice = error.code() == Some(PARTITION_CLOSED);
        let failure = Failure::from_error(error, intent, names);
        match kind {
            ErrorKind::OutOfBounds => Failure { kind: Kind::OutOfBounds, ..failure }.hint(advice),
            ErrorKind::LockHeld => Failure { kind: Kind::LockHeld, ..failure }
                .hint("--wait waits longer, and `starling lock show` describes the lock"),
            ErrorKind::LockLost => Failure { kind: Kind::LockLost, ..failure }.hint(advice),
            ErrorKind::ConditionNotMet => {
                failure.hint("nothing was written: read the key again with `starling strict get`, then decide")
            }
            _ if has_own_advice => failure.hint(advice),
            _ => failure,
        }
    }

    /// Like [`Failure::from_client`], for a key of a bucket that may be strict.
    pub fn in_bucket(bucket: &BucketName, error: ClientError, intent: Intent, names: &Names) -> Failure {
        if bucket.properties().uses_paxos() {
            Failure::from_strict(error.into(), intent, names)
        } else {
            Failure::from_client(error, intent, names)
        }
    }

    pub fn from_client(error: ClientError, intent: Intent, names: &Names) -> Failure {
        let message = error.to_string();
        match error {
            _ if error.is_denied() => Failure::denied(message),
            ClientError::Invalid(_) => Failure::new(Kind::Refused, message),
            ClientError::ConditionNotMet(_) => Failure::new(Kind::ConditionNotMet, message)
                .hint("nothing was written: read the key again with `starling get`, then decide"),
            ClientError::Unavailable { .. } => Failure::new(Kind::Unreachable, message)
                .hint("nothing was done: `starling cluster status` shows which nodes are up; try again"),
            ClientError::Overloaded { .. } => Failure::new(Kind::Unreachable, message)
                .hint("nothing was done: send fewer requests at once, or add nodes"),
            ClientError::RetriesSpent { .. } => Failure::new(Kind::Unreachable, message)
                .hint("nothing was done: wait a little; `starling cluster status` shows what is wrong"),
            ClientError::ReadQuorumNotMet { quorum, counted, replicas } => Failure {
                hint: Some(after_a_missed_read(quorum, counted.primaries, &replicas).to_owned()),
                replicas: ReplicaResult::all(&replicas, names),
                ..Failure::new(
                    Kind::QuorumNotMet,
                    match intent {
                        Intent::Read => message,
                        // A write can fail in a read too. For example, a delete without a context reads first.
                        Intent::Write(_) => format!("nothing was done: {message}"),
                    },
                )
            },
            ClientError::WriteQuorumNotMet { replicas, .. } => {
                Failure { replicas: ReplicaResult::all(&replicas, names), ..Failure::unknown(message, intent) }
            }
            ClientError::DeadlinePassed { .. } => match intent {
                Intent::Read => Failure::new(Kind::Unreachable, message).hint("try again, or with a longer --timeout"),
                Intent::Write(_) => Failure::unknown(message, intent),
            },
            ClientError::OutcomeUnknown { .. } => Failure::unknown(message, intent),
            ClientError::Incomplete(_) => Failure::new(Kind::Incomplete, message)
                .hint("`starling cluster status` shows which nodes are down; try again when they are up"),
            ClientError::Internal { .. } => {
                Failure::new(Kind::Internal, message).hint("this is an error inside that node: its log says more")
            }
        }
    }

    /// A write that may have been applied.
    fn unknown(message: String, intent: Intent) -> Failure {
        let failure = Failure::new(Kind::OutcomeUnknown, message);
        match intent {
            Intent::Write(Some(id)) => Failure { request: Some(id.to_string()), ..failure }.hint(format!(
                "the write may have been applied or not; the same command with --request {id} repeats it safely"
            )),
            Intent::Write(None) | Intent::Read => {
                failure.hint("it may have been applied or not; it is safe to run the same command again")
            }
        }
    }

    pub fn exit(&self) -> ExitCode {
        self.kind.code().into()
    }
}

/// A failure is one line on **standard error**, so that standard output holds results only. An interrupted import or
/// verification prints its report on standard output, and then the failure.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ErrorReport<'a> {
    /// The failure.
    pub error: &'a Failure,
}

impl Report for ErrorReport<'_> {
    fn show(&self, page: &mut Page) {
        let Failure { message, hint, replicas, .. } = self.error;
        page.labelled("error:", Tone::Bad, message);
        if !replicas.is_empty() {
            explain::show_replicas(replicas, page);
        }
        if let Some(hint) = hint {
            page.next(hint);
        }
    }
}

fn region_hint(error: &starling_client::Error, intent: Intent) -> Option<String> {
    let hint = match (error.code()?, intent) {
        (REGIONS_NOT_MET, Intent::Write(Some(id))) => {
            format!("the write is durable in this region, and the same command with --request {id} waits again")
        }
        (REGIONS_NOT_MET, _) if error.kind() == ErrorKind::OutcomeUnknown => {
            "the write is durable in this region".to_owned()
        }
        (REGIONS_NOT_MET | BUCKET_FILLING, _) => error.advice().to_owned(),
        _ => return None,
    };
    Some(format!("{hint}; `starling region status` shows the links"))
}

fn after_a_missed_read(quorum: Quorum, counted: usize, replicas: &[ReplicaReport]) -> &'static str {
    let has_answered = |replica: &&ReplicaReport| {
        replica.role == Role::Primary && matches!(replica.outcome, Outcome::Found { .. } | Outcome::NotFound)
    };
    if replicas.iter().filter(has_answered).count() > counted {
        return "a replica that is still copying its data answers, but does not count: `starling cluster transfers` \
                shows its progress; try again later";
    }
    let is_empty_fallback =
        |replica: &ReplicaReport| replica.role != Role::Primary && replica.outcome == Outcome::NotFound;
    if quorum.is_sloppy() && replicas.iter().any(is_empty_fallback) {
        return "a fallback without a copy does not count, since the primaries may hold one: `starling cluster status` \
                shows which nodes are down; try again when they are up, or read a single replica with `--r one`";
    }
    "try again, or ask for fewer replicas: `--r one` returns what one primary has. In a get, --sloppy also counts the \
     fallbacks that hold the key. Both may miss acknowledged writes"
}

/// These messages contain their own advice.
impl From<SecurityError> for Failure {
    fn from(error: SecurityError) -> Failure {
        let kind = if matches!(error, SecurityError::Invalid(_)) { Kind::Usage } else { Kind::Failed };
        Failure::new(kind, error.to_string())
    }
}

impl From<InvalidOperation> for Failure {
    fn from(error: InvalidOperation) -> Failure {
        Failure::usage(error.to_string())
    }
}

impl From<ImportError> for Failure {
    fn from(error: ImportError) -> Failure {
        let kind = if matches!(error, ImportError::Usage { .. }) { Kind::Usage } else { Kind::Failed };
        Failure { hint: error.hint().map(str::to_owned), ..Failure::new(kind, error.to_string()) }
    }
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Failure {
        let failure = match error {
            BackupError::Cluster(error) => Failure::from_client(error.into_details(), Intent::Read, &Names::default()),
            BackupError::Invalid(message) => Failure::usage(message),
            denied @ (BackupError::IndexDenied { .. } | BackupError::TableDenied(_)) => {
                Failure::denied(denied.to_string())
            }
            BackupError::TooEarly { at, first } => Failure::failed(crate::report::backup::too_early(at, first)),
            // These messages contain their own advice.
            other => Failure::failed(other.to_string()),
        };
        if !failure.kind.is_transient() {
            return failure;
        }
        // The usual hints are about a single request, and name flags that backups do not have.
        Failure::new(failure.kind, failure.message)
            .hint("`starling cluster status` shows which nodes are down; the same command continues")
    }
}

impl From<LocalError> for Failure {
    fn from(error: LocalError) -> Failure {
        if let LocalError::PortBusy(busy) = &error {
            return port_busy(busy);
        }
        let source = std::error::Error::source(&error).map(|source| format!(": {source}")).unwrap_or_default();
        let kind = match error {
            LocalError::Shape(InvalidShape::Nodes(_) | InvalidShape::Zones { .. } | InvalidShape::Ports { .. })
            | LocalError::UnknownNode { .. } => Kind::Usage,
            _ => Kind::Failed,
        };
        // These messages contain their own advice, after the first colon.
        Failure::new(kind, format!("{error}{source}"))
    }
}

/// A node on the port may belong to another local cluster. It may also have been started by hand, and then `starling
/// local` cannot stop it.
fn port_busy(PortBusy { address, protocol, holder }: &PortBusy) -> Failure {
    let (holder, stop) = match holder {
        Some(PortHolder { pid, program }) if program == "starling-node" => (
            format!("`{program}` (pid {pid})"),
            format!(
                "stop the node: with `starling local down --dir DIR` if it belongs to a local cluster in another \
                 directory, otherwise with `kill {pid}`"
            ),
        ),
        Some(PortHolder { pid, program }) => {
            (format!("`{program}` (pid {pid})"), format!("stop that program, for example with `kill {pid}`"))
        }
        None => ("a program of another user".to_owned(), "stop that program: `sudo ss -tulpn` shows which".to_owned()),
    };
    Failure::failed(format!("{protocol} port {} on {} is in use by {holder}", address.port(), address.ip()))
        .hint(format!("use other ports for a new cluster: `starling local up --base-port 9001`; or {stop}"))
}

#[cfg(test)]
pub mod tests {
    use starling_client::Attempt;
    use starling_local::Protocol;

    use super::*;

    pub fn failure() -> Failure {
        Failure::new(Kind::NoCluster, "n1 belongs to no cluster yet").hint("run `starling cluster init`")
    }

    #[test]
    fn a_failure_says_what_to_do_next() {
        let expected = "error: n1 belongs to no cluster yet\nnext: run `starling cluster init`\n";
        assert_eq!(ErrorReport { error: &failure() }.text(), expected);
    }

    fn timeout() -> ClientError {
        let attempt = Attempt { address: "127.0.0.1:1".to_owned(), reason: "did not answer".to_owned() };
        ClientError::DeadlinePassed { tried: vec![attempt] }
    }

    #[test]
    fn a_timeout_leaves_a_write_unknown_and_a_read_undone() {
        let names = Names::default();
        let write = Failure::from_client(timeout(), Intent::Write(Some(RequestId(7))), &names);
        assert_eq!((write.kind, write.kind.code()), (Kind::OutcomeUnknown, 4));
        assert!(write.hint.unwrap().contains("--request 00000000000000000000000000000007"));
        let read = Failure::from_client(timeout(), Intent::Read, &names);
        assert_eq!((read.kind, read.kind.code()), (Kind::Unreachable, 5));
    }

    #[test]
    fn the_exit_code_says_whether_a_write_may_have_been_applied() {
        let code = |error, intent| Failure::from_client(error, intent, &Names::default()).kind.code();
        let write = Intent::Write(Some(RequestId(7)));
        assert_eq!(code(ClientError::RetriesSpent { tried: Vec::new() }, write), 5);
        let unknown = ClientError::OutcomeUnknown { reason: "it was refused".to_owned(), tried: Vec::new() };
        assert_eq!(code(unknown, write), 4);
    }

    #[test]
    fn a_node_on_the_port_can_be_stopped_though_it_was_started_by_hand() {
        let holder = Some(PortHolder { pid: 7, program: "starling-node".to_owned() });
        let busy = PortBusy { address: "127.0.0.1:7401".parse().unwrap(), protocol: Protocol::Tcp, holder };
        let failure = Failure::from(LocalError::PortBusy(busy));
        assert_eq!(failure.message, "TCP port 7401 on 127.0.0.1 is in use by `starling-node` (pid 7)");
        let hint = failure.hint.unwrap();
        assert!(hint.starts_with("use other ports for a new cluster: `starling local up --base-port 9001`"), "{hint}");
        assert!(hint.contains("`starling local down --dir DIR`") && hint.ends_with("`kill 7`"), "{hint}");
    }
}
