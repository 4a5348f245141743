//! The cluster on this machine.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::state::State;
use starling_admin::units::{age, millis, plural, size};
use starling_core::name::NodeName;
use starling_local::{NodeState, NodeStatus};
use starling_proto::conditions::Protection;
use starling_proto::control;

use crate::output::{Page, Report, Table, Tone};
use crate::report::protection;
use crate::report::state::state_cell;

#[derive(Serialize, JsonSchema)]
pub struct UpReport {
    /// The directory with the data and logs.
    pub dir: PathBuf,
    /// The cluster is new.
    pub created: bool,
    /// The nodes that were not running before.
    pub started: Vec<String>,
    /// The new members of an existing cluster.
    pub joined: Vec<String>,
    /// The id of the cluster.
    pub cluster: Option<String>,
    #[serde(flatten)]
    pub running: LocalNodes,
    /// Other commands find the cluster without STARLING_LOCAL_DIR.
    #[serde(skip)]
    pub is_default_dir: bool,
}

#[derive(Serialize, JsonSchema)]
pub struct PartitionReport {
    /// The nodes on each side of the network partition; empty if there is none.
    pub partition: Vec<Vec<String>>,
}

#[derive(Serialize, JsonSchema)]
pub struct LocalStatusReport {
    /// The directory with the data and logs.
    pub dir: PathBuf,
    #[serde(flatten)]
    pub partition: PartitionReport,
    #[serde(flatten)]
    pub running: LocalNodes,
}

#[derive(Serialize, JsonSchema)]
pub struct LocalRegionsReport {
    /// The round trip that the relay adds between two regions.
    pub round_trip_ms: u64,
    /// The id of the process that carries the traffic between the regions; `null` if it does not run.
    pub relay_pid: Option<u32>,
    /// In the order of their ports.
    pub regions: Vec<LocalRegionNodes>,
}

#[derive(Serialize, JsonSchema)]
pub struct LocalRegionNodes {
    /// The name of the region.
    pub region: String,
    /// The directory with the data and logs.
    pub dir: PathBuf,
    /// The `host:port` at which the other regions reach this region.
    pub relay: SocketAddr,
    #[serde(flatten)]
    pub running: LocalNodes,
}

#[derive(Serialize, JsonSchema)]
pub struct LocalNodes {
    /// In the order of their ports.
    pub nodes: Vec<LocalNode>,
    /// The directory with the certificates of a secure cluster, whose nodes serve HTTPS; otherwise `null`.
    pub certs_dir: Option<PathBuf>,
    /// For people: nodes that are exposed or still accept plain text, and certificates whose renewal is overdue.
    pub warnings: Vec<String>,
}

/// A process, and the state that the node itself reports.
#[derive(Serialize, JsonSchema)]
pub struct LocalNode {
    node: String,
    zone: String,
    address: SocketAddr,
    /// The state of its process.
    process: Process,
    /// The id of a process that is running, is paused, or has died.
    pid: Option<u32>,
    /// `null` if the node does not answer.
    state: Option<State>,
    /// The size of its data.
    data_bytes: u64,
    /// The time since its start.
    running_ms: Option<u64>,
    /// The `host:port` of its HTTP interface; `null` if it has none, or does not answer.
    http: Option<SocketAddr>,
    /// As in `cluster status`; `null` if the node does not answer.
    protection: Option<&'static str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Process {
    Running,
    Paused,
    Stopped,
    /// It ended by itself.
    Died,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ProcessReport {
    /// What the command did.
    #[schemars(extend("enum" = ["stopped", "killed", "paused", "resumed", "started", "wiped"]))]
    pub done: &'static str,
    /// The nodes that were changed.
    pub nodes: Vec<ProcessChange>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ProcessChange {
    pub node: String,
    /// The id of the process, if known.
    pub pid: Option<u32>,
    /// How the process ended, if known.
    pub exit: Option<String>,
}

/// `--follow` has no JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct LogReport {
    pub node: String,
    /// The path of the log.
    pub path: PathBuf,
    /// Its last lines.
    pub lines: Vec<String>,
}

impl LocalNode {
    /// `answer` has the status and the HTTP address of the node, if it answers.
    pub fn new(
        status: NodeStatus,
        answer: Option<(control::NodeStatus, Option<SocketAddr>)>,
        now: SystemTime,
    ) -> LocalNode {
        let running = status.since.map(|since| now.duration_since(since).unwrap_or_default());
        let (reported, http) = answer.unzip();
        let state = reported.as_ref().map(|reported| State::of(reported).0);
        let protection = reported.and_then(|reported| reported.security()).map(|security| security.protection);
        let (process, pid) = match status.state {
            NodeState::Running { pid } => (Process::Running, Some(pid)),
            NodeState::Paused { pid } => (Process::Paused, Some(pid)),
            NodeState::Stopped => (Process::Stopped, None),
            NodeState::Died { pid } => (Process::Died, Some(pid)),
        };
        LocalNode {
            node: status.name.to_string(),
            zone: status.zone.to_string(),
            address: status.address,
            process,
            pid,
            state,
            data_bytes: status.data_bytes,
            running_ms: running.map(millis),
            http: http.flatten(),
            protection: protection.map(Protection::as_str),
        }
    }
}

fn show_nodes(running: &LocalNodes, page: &mut Page) {
    let nodes = &running.nodes;
    let state = |node: &LocalNode| match (node.state, node.process) {
        (Some(state), _) => state_cell(state),
        (None, Process::Running) => state_cell(State::Silent),
        (None, _) => Tone::Faint.cell("-"),
    };
    Table::of(nodes)
        .left("node", |node| Tone::Strong.cell(&node.node))
        .left("zone", |node| node.zone.clone())
        .left("address", |node| node.address.to_string())
        .left("process", |node| match node.process {
            Process::Running => Tone::Good.cell("running"),
            Process::Paused => Tone::Warn.cell("paused"),
            Process::Stopped => Tone::Faint.cell("stopped"),
            Process::Died => Tone::Bad.cell("died"),
        })
        .right("pid", |node| node.pid.map(|pid| pid.to_string()))
        .left("state", state)
        .right("data", |node| size(node.data_bytes))
        .right("for", |node| node.running_ms.map(|ms| age(Duration::from_millis(ms))))
        .show(page);
    let protections = nodes.iter().filter_map(|node| Some((node.node.as_str(), node.protection?)));
    if let Some(summary) = protection::summary(protections) {
        page.blank();
        page.prose(summary);
    }
    show_http(running, page);
    protection::show_warnings(&running.warnings, page);
    for node in nodes {
        if let (Process::Died, Some(pid)) = (node.process, node.pid) {
            let name = &node.node;
            page.blank();
            page.prose(format!(
                "{name} (pid {pid}) ended by itself: `starling local logs {name}` shows why, `starling local start {name}` \
                 starts it"
            ));
        }
    }
}

fn show_http(LocalNodes { nodes, certs_dir, .. }: &LocalNodes, page: &mut Page) {
    let Some(http) = nodes.iter().find_map(|node| node.http) else { return };
    let ports: Vec<String> = nodes.iter().filter_map(|node| Some(node.http?.port().to_string())).collect();
    let ports = ports.join(", ");
    page.blank();
    let scheme = if certs_dir.is_some() { "https" } else { "http" };
    page.line(format!("the endpoint for DynamoDB clients is {scheme}://{http}"));
    let Some(dir) = certs_dir.as_ref().map(|dir| dir.to_string_lossy()) else {
        return page.prose(format!("the dashboard is at http://{http}/, and HTTP on the ports {ports}"));
    };
    page.prose(format!("the dashboard is at https://{http}/, and HTTPS on the ports {ports}"));
    page.line("commands log in as root by themselves; curl needs these options:");
    page.line(format!("  certs={}", shlex::try_quote(&dir).unwrap_or(dir.clone())));
    page.line(r#"  curl --cacert "$certs/nodes-authority.crt" --cert "$certs/client-root.crt" \"#);
    page.line(format!(r#"    --key "$certs/client-root.key" https://{http}/v1/whoami"#));
}

impl PartitionReport {
    pub fn new(sides: &[Vec<NodeName>]) -> PartitionReport {
        PartitionReport { partition: sides.iter().map(|side| side.iter().map(ToString::to_string).collect()).collect() }
    }
}

impl Report for PartitionReport {
    fn show(&self, page: &mut Page) {
        if self.partition.is_empty() {
            return page.line("the network is whole");
        }
        let sides: Vec<String> = self.partition.iter().map(|side| side.join(", ")).collect();
        page.prose(format!("the network is cut: {}", sides.join(" | ")));
        page.next("`starling local heal` ends the partition");
    }
}

impl Report for LocalStatusReport {
    fn show(&self, page: &mut Page) {
        page.line(page.paint(&format!("local cluster in {}", self.dir.display()), Tone::Faint));
        page.blank();
        show_nodes(&self.running, page);
        if !self.partition.partition.is_empty() {
            page.blank();
            self.partition.show(page);
        }
    }
}

impl Report for LocalRegionsReport {
    fn show(&self, page: &mut Page) {
        for LocalRegionNodes { region, dir, running, .. } in &self.regions {
            page.line(format!("region {} in {}", page.paint(region, Tone::Strong), dir.display()));
            page.blank();
            show_nodes(running, page);
            page.blank();
        }
        match self.relay_pid {
            Some(pid) => page.prose(format!(
                "the relay (pid {pid}) adds a round trip of {} ms between the regions",
                self.round_trip_ms
            )),
            None => page.prose("the relay between the regions does not run: `starling local up` starts it"),
        }
        page.blank();
        Table::of(&self.regions)
            .left("region", |region| Tone::Strong.cell(&region.region))
            .left("starling …", |region| {
                let nodes = &region.running.nodes;
                let node = nodes.iter().find(|node| node.state.is_some()).or(nodes.first());
                node.map(|node| format!("--node {}", node.address))
            })
            .left("starling local …", |region| format!("--region {}", region.region))
            .left("region link …", |region| format!("--to {}", region.relay))
            .show(page);
    }
}

/// The commands that are suggested for a new cluster. No guide uses their key, because a second put without a context
/// would add a sibling.
const NEXT: &[(&str, &str)] = &[
    ("starling put demo greeting 'hello'", "write a value"),
    ("starling get demo greeting", "read it"),
    ("starling locate demo greeting", "see which nodes hold it"),
    ("starling cluster ring", "which node holds what"),
    ("starling local kill 2", "kill a node: reads and writes go on"),
    ("starling local start 2", "it comes back, and gets what it missed"),
    ("starling local down", "stop all; `up` continues with the data"),
];

const NEXT_IF_SECURE: &[(&str, &str)] =
    &[("starling whoami", "root, by its certificate"), ("starling user add alice --password", "add a user")];

impl UpReport {
    fn heading(&self) -> String {
        let dir = self.dir.display();
        match (self.joined.as_slice(), self.created, self.started.len()) {
            ([], true, nodes) => format!("{} up, with data and logs in {dir}", plural(nodes, "node")),
            ([], false, 0) => format!("the cluster in {dir} is already up"),
            ([], false, _) => format!("started {}, with the data in {dir}", self.started.join(", ")),
            (joined, ..) => format!("{} joined the cluster in {dir}: the data is rebalanced", joined.join(", ")),
        }
    }

    fn show_next_steps(&self, page: &mut Page) {
        page.blank();
        page.line("What to try next:");
        if !self.is_default_dir {
            page.line(format!("  export STARLING_LOCAL_DIR={}", self.dir.display()));
        }
        let is_possible = |command: &str| self.running.nodes.len() > 1 || !command.ends_with(" 2");
        let more = format!("starling local up --nodes {}", self.running.nodes.len() + 2);
        let secure = NEXT_IF_SECURE.iter().filter(|_| self.running.certs_dir.is_some());
        let steps = secure.chain(NEXT).copied().filter(|(command, _)| is_possible(command));
        for (command, effect) in steps.chain([(more.as_str(), "add two nodes, which take their share")]) {
            page.line(format!("  {command:<36}  {}", page.paint(effect, Tone::Faint)));
        }
    }
}

impl Report for UpReport {
    fn show(&self, page: &mut Page) {
        page.prose(self.heading());
        page.blank();
        show_nodes(&self.running, page);
        if self.created {
            self.show_next_steps(page);
        }
    }
}

impl Report for ProcessReport {
    fn show(&self, page: &mut Page) {
        if self.nodes.is_empty() {
            page.line("nothing to do");
        }
        for ProcessChange { node, pid, exit } in &self.nodes {
            let pid = pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default();
            let exit = exit.as_ref().map(|exit| format!(", {exit}")).unwrap_or_default();
            page.line(format!("{} {node}{pid}{exit}", self.done));
        }
    }
}

impl Report for LogReport {
    fn show(&self, page: &mut Page) {
        self.lines.iter().for_each(|line| page.line(line));
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    fn node(process: NodeState, state: Option<State>) -> LocalNode {
        let status = NodeStatus {
            name: "n1".parse().unwrap(),
            zone: "z1".parse().unwrap(),
            address: "127.0.0.1:7401".parse().unwrap(),
            state: process,
            data_bytes: 3 << 20,
            since: None,
        };
        let (protection, running_ms) = state.map(|_| (Protection::Loopback.as_str(), 61_000)).unzip();
        LocalNode { state, running_ms, protection, ..LocalNode::new(status, None, SystemTime::UNIX_EPOCH) }
    }

    fn open(nodes: Vec<LocalNode>) -> LocalNodes {
        LocalNodes { nodes, certs_dir: None, warnings: Vec::new() }
    }

    pub fn status() -> LocalStatusReport {
        let nodes = vec![
            node(NodeState::Running { pid: 4711 }, Some(State::Serving)),
            node(NodeState::Died { pid: 4711 }, None),
        ];
        LocalStatusReport { dir: "/d".into(), partition: PartitionReport::new(&[]), running: open(nodes) }
    }

    pub fn partition() -> PartitionReport {
        PartitionReport { partition: vec![vec!["n1".to_owned()], vec!["n2".to_owned(), "n3".to_owned()]] }
    }

    pub fn up() -> UpReport {
        UpReport {
            dir: "/d".into(),
            created: true,
            started: vec!["n1".to_owned()],
            joined: Vec::new(),
            cluster: Some("c1".to_owned()),
            running: open(vec![node(NodeState::Running { pid: 4711 }, Some(State::Serving))]),
            is_default_dir: false,
        }
    }

    pub fn regions() -> LocalRegionsReport {
        let UpReport { dir, running, .. } = up();
        let eu = LocalRegionNodes { region: "eu".to_owned(), dir, relay: "127.0.0.1:7471".parse().unwrap(), running };
        LocalRegionsReport { round_trip_ms: 80, relay_pid: Some(4712), regions: vec![eu] }
    }

    pub fn killed() -> ProcessReport {
        let exit = Some("signal: 9 (SIGKILL)".to_owned());
        ProcessReport { done: "killed", nodes: vec![ProcessChange { node: "n2".to_owned(), pid: Some(7), exit }] }
    }

    pub fn log() -> LogReport {
        LogReport { node: "n1".to_owned(), path: "/d/nodes/n1/log".into(), lines: vec!["a line".to_owned()] }
    }

    #[test]
    fn a_status_shows_processes_and_explains_what_died() {
        let expected = "\
local cluster in /d

node  zone  address         process   pid  state       data    for
n1    z1    127.0.0.1:7401  running  4711  serving  3.0 MiB  1m 1s
n1    z1    127.0.0.1:7401  died     4711  -        3.0 MiB      -

n1 (pid 4711) ended by itself: `starling local logs n1` shows why, `starling local start n1` starts it
";
        assert_eq!(status().text(), expected);
    }

    #[test]
    fn up_fits_a_terminal_and_shows_the_next_steps() {
        let text = up().text();
        assert!(text.contains("What to try next:\n  export STARLING_LOCAL_DIR=/d\n"), "{text}");
        assert!(!text.contains("kill 2"), "there is no second node:\n{text}");
        let longest = text.lines().map(|line| line.chars().count()).max();
        assert!(longest <= Some(80), "{longest:?}\n{text}");
    }

    #[test]
    fn a_secure_cluster_is_shown_with_https_and_its_warnings() {
        let mut report = up();
        let LocalNodes { nodes, certs_dir, warnings } = &mut report.running;
        (nodes[0].http, nodes[0].protection) = ("127.0.0.1:7480".parse().ok(), Some(Protection::Require.as_str()));
        (*certs_dir, *warnings) = (Some("/my dir".into()), vec!["it expires".to_owned()]);
        let text = report.text();
        for line in ["protection: require (TLS and a login)", "  certs='/my dir'", "warning: it expires"] {
            assert!(text.lines().any(|shown| shown == line), "{text}");
        }
        assert!(text.contains("https://127.0.0.1:7480/") && !text.contains("http://"), "{text}");
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
    }

    #[test]
    fn each_region_is_shown_with_the_options_that_address_it() {
        let text = regions().text();
        for option in ["--node 127.0.0.1:7401", "--region eu", "--to 127.0.0.1:7471"] {
            assert!(text.contains(option), "{text}");
        }
    }

    #[test]
    fn a_changed_process_is_shown() {
        assert_eq!(killed().text(), "killed n2 (pid 7), signal: 9 (SIGKILL)\n");
    }
}
