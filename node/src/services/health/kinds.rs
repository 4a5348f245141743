//! Every problem that a node can find in itself. `docs/reference/monitoring.md` has a row for each.

use starling_proto::compat::releases::UPGRADE_PATH;
use starling_proto::problems::{Impact, NodeProblem};

macro_rules! kinds {
    ($($kind:ident = $name:literal, $area:ident, $impact:ident, $advice:expr;)+) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind {
            $($kind,)+
        }

        impl Kind {
            pub const ALL: &[Kind] = &[$(Kind::$kind,)+];

            pub fn declaration(self) -> Declaration {
                match self {
                    $(Kind::$kind => {
                        Declaration { name: $name, area: Area::$area, impact: Impact::$impact, advice: $advice }
                    })+
                }
            }
        }
    };
}

kinds! {
    NoCluster = "no_cluster", Member, Paused,
        "`starling cluster init` makes a cluster, and `starling cluster join` adds a node to one";
    Left = "left", Member, Paused, "stop it once it has delivered its hints";
    Excluded = "excluded", Member, Down, "do what this reason says; if it names nothing to do, stop the node";
    Rebuilding = "rebuilding", Member, Paused,
        "stop no other member until this ends; `starling cluster transfers` shows the progress";
    Drained = "drained", Requests, Paused, "restart it, or run `starling node drain NODE --undo`";
    Stopping = "stopping", Requests, Paused, "start it again when it has stopped";
    UsersBehind = "users_behind", Requests, Paused, "start the members that are down: it needs half of them";
    AwaitingPeers = "awaiting_peers", Peers, Paused, "this ends by itself within seconds";
    CutOff = "cut_off", Peers, Down, "start the members that are down, or repair the network to them";
    Unreachable = "unreachable", Peers, Down,
        "check that its `advertise` leads to it from the other nodes, and that its TCP port is open to them";
    PartlyUnreachable = "partly_unreachable", Peers, Critical,
        "open its TCP port to these members, and check that its name resolves there";
    PeerTooOld = "peer_too_old", Versions, Critical, UPGRADE_PATH;
    StoreFailed = "store_failed", Store, Down, "see its log, repair its disk, and start it again";
    DiskNotAnswering = "disk_not_answering", Store, Down, "read the kernel's log, and check the disk or its mount";
    DiskFull = "disk_full", Store, Critical,
        "make room on its disk, add nodes, or delete keys while it takes deletes: it goes on by itself";
    DiskLow = "disk_low", Store, Critical, "add disk space or nodes, or delete data, before it refuses writes";
    WritesStalled = "writes_stalled", Store, Critical,
        "check its disk with `iostat -x`; if compactions cannot keep up, write less or add nodes";
    PartitionsClosed = "partitions_closed", Store, Critical,
        "run `starling cluster reopen-strict` to continue with the data that is left, and check or restore the strict buckets and tables";
    IndexBuildStuck = "index_build_stuck", Store, Warning,
        "remove the cause, and the build continues by itself; `starling index list` shows all builds";
    TransactionsStuck = "transactions_stuck", Requests, Warning,
        "start the members that are down, and fix full disks and closed partitions: the transactions then finish by themselves";
    TableCleanupStuck = "table_cleanup_stuck", Store, Warning,
        "start the members that are down, and fix closed partitions: the work then continues by itself";
    RecoveryWithoutBackup = "recovery_without_backup", Backups, Critical,
        "keep `starling backup create TARGET --follow` running, or turn point-in-time recovery off for the table";
    FallingBehind = "falling_behind", Background, Warning,
        "fix the member that the finding names; otherwise write less, add nodes, or raise `background_latency` or `handoff_rate`";
    ClockSkew = "clock_skew", Clocks, Critical, "synchronise it (chrony, or systemd-timesyncd)";
    DescriptorsLow = "descriptors_low", Limits, Critical,
        "raise the limit (`ulimit -n`, or LimitNOFILE= of its systemd unit), or have fewer clients connect";
    MemoryLimitLow = "memory_limit_low", Limits, Critical,
        "raise the memory limit of its container or systemd unit, or lower `memory_limit` to it, and restart it";
    FeedLogShort = "feed_log_short", Limits, Warning,
        "raise `feed_log_size` and restart it: until then, a consumer that falls further behind has to scan again";
    FeedCursorExpired = "feed_cursor_expired", Limits, Warning,
        "restart that consumer from `start`; if it was only slow or paused, raise `feed_retention` or `feed_log_size`";
    WouldNotStart = "would_not_start", Restart, Critical, "correct this before the node stops or restarts";
    CertificateOverdue = "certificate_overdue", Security, Warning,
        "renew it (`starling certs renew`), or find out why its automatic renewal has not happened";
    CertificateExpiring = "certificate_expiring", Security, Critical,
        "renew it now (`starling certs renew`), or remove an old CA from its file: nodes load new files without a restart";
    CertificateInvalid = "certificate_invalid", Security, Down,
        "renew it (`starling certs renew`), or correct the node's clock";
    ClientsCaInvalid = "clients_ca_invalid", Security, Critical,
        "renew it (`starling certs renew clients-authority`): until then only passwords and tokens log in";
    CertificateFilesUnusable = "certificate_files_unusable", Security, Critical,
        "correct the files: the node loads them without a restart";
    OidcKeysUnavailable = "oidc_keys_unavailable", Security, Critical,
        "check the issuer, the network or proxy to it, and the `oidc_keys` settings: the node tries again every 5 s";
    KeyRotationUnfinished = "key_rotation_unfinished", Security, Warning,
        "when all members are up, run `starling cluster gossip-key rotate` or `context-key rotate` again";
}

#[derive(Debug, Clone, Copy)]
pub struct Declaration {
    pub name: &'static str,
    pub area: Area,
    pub impact: Impact,
    pub advice: &'static str,
}

/// Groups problems in `/readyz` and in `starling doctor`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Area {
    Store,
    Member,
    Requests,
    Peers,
    Security,
    Clocks,
    Limits,
    Restart,
    Versions,
    Background,
    Backups,
}

/// A problem that the node has now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub kind: Kind,
    pub cause: String,
}

impl Kind {
    /// A problem of this kind. `cause` is a sentence with the relevant numbers, which calls the node "it".
    pub fn because(self, cause: impl Into<String>) -> Problem {
        Problem { kind: self, cause: cause.into() }
    }
}

impl Area {
    /// The name of the `starling doctor` check that shows problems of this area.
    fn check(self) -> &'static str {
        match self {
            Area::Store => "disks",
            Area::Member | Area::Requests => "state",
            Area::Peers => "network",
            Area::Security => "security",
            Area::Clocks => "clocks",
            Area::Limits => "limits",
            Area::Restart => "restart",
            Area::Versions => "versions",
            Area::Background => "background",
            Area::Backups => "backups",
        }
    }
}

impl From<Problem> for NodeProblem {
    fn from(Problem { kind, cause }: Problem) -> NodeProblem {
        let Declaration { name, area, impact, advice } = kind.declaration();
        NodeProblem { name: name.into(), check: area.check().into(), impact, finding: cause, advice: advice.into() }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_manual_lists_exactly_the_problems_and_their_impacts() {
        let (_, table) =
            include_str!("../../../../docs/reference/monitoring.md").split_once("| problem | impact |").unwrap();
        let rows = table.lines().skip(2).take_while(|line| line.starts_with('|'));
        let cells = rows.map(|row| row.split('|').map(|cell| cell.trim().trim_matches('`')).collect::<Vec<_>>());
        let documented: BTreeMap<&str, &str> = cells.map(|cells| (cells[1], cells[2])).collect();
        let declared = Kind::ALL.iter().map(|kind| kind.declaration());
        assert_eq!(documented, declared.map(|kind| (kind.name, kind.impact.as_str())).collect());
    }
}
