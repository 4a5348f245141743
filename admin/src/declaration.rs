//! How a report is declared.
//!
//! A report is a struct that derives `Serialize` and `JsonSchema`. Its doc comments describe the fields in the OpenAPI document
//! and in `docs/reference/json.md`. To add a report, write a module like `hints.rs`:
//!
//! 1. Implement [`Declared`], with the name, the summary and the permission.
//! 2. Implement [`Surveyed`], which asks the nodes and combines their answers.
//! 3. Add the module to `lib.rs`, and the report to [`catalog`](crate::catalog) there.
//!
//! Every node then serves the report at `/v1/NAME`, and `starling report NAME` prints it as text or JSON. Neither the node
//! nor the CLI needs a change.
//!
//! If no control call has the data yet, declare a call in [`starling_proto::control::call`], and implement it in the
//! node's `control_service.rs`. Give the report the permission of that call, because for HTTP a node makes the call with
//! its own credentials. For the same reason, if the call hides keys from some callers, hide them in the report too, with
//! [`Viewer::may_see`].
//!
//! A report needs its own command only for flags, exit codes or a better text. Such a command gets the report from
//! `AdminSession::report`, and is named with [`Declaration::command`].

use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use starling_core::access::{Need, Rights};
use starling_core::name::ObjectKey;

use crate::shared::{self, SharedReport};
use crate::survey::{NodeAddress, Survey};

pub trait Declared: Serialize + JsonSchema {
    const DECLARATION: Declaration;
}

/// A report that is gathered from the nodes. Any other report is made from what one node knows, by a handler of its own.
pub trait Surveyed: Declared + Sized + 'static {
    /// What the nodes have answered. Concurrent HTTP requests share these answers, and each gets a report of its own.
    type Answers: Clone + Send;

    /// For how long later HTTP requests get the same answers. A report that is expensive to gather sets this.
    const MAX_AGE: Duration = Duration::ZERO;

    /// `nodes` are the nodes that the caller has selected. A report about the cluster as a whole ignores them.
    fn ask(survey: &Survey, nodes: Vec<NodeAddress>) -> impl Future<Output = Result<Self::Answers, NoCluster>> + Send;

    /// Like `ask`, but with the answers to the previous request. A report of rates uses them as its first sample.
    fn ask_again(
        survey: &Survey,
        nodes: Vec<NodeAddress>,
        _previous: Self::Answers,
    ) -> impl Future<Output = Result<Self::Answers, NoCluster>> + Send {
        Self::ask(survey, nodes)
    }

    /// A report that names keys has to leave out those that the viewer may not see.
    fn combine(answers: Self::Answers, viewer: Viewer<'_>) -> Self;
}

#[derive(Debug, Clone, Copy)]
pub struct Declaration {
    /// The path below `/v1/`, and the argument of `starling report`.
    pub name: &'static str,
    pub summary: &'static str,
    own_command: Option<&'static str>,
    pub topic: Topic,
    pub right: Right,
    pub parameters: Parameters,
}

/// Groups the reports in the OpenAPI document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Topic {
    Cluster,
    Buckets,
    /// Users, roles and tokens. Caches must not store these reports.
    Access,
}

/// The permission that an HTTP route requires, for reports and for all other routes. Bucket permissions apply to the bucket
/// in the URL. In the native protocol, each node checks the calls that it gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Right {
    /// No authentication is needed, and the handler does not learn who the caller is.
    Public,
    /// Any authenticated user. The handler filters its response by the user's permissions.
    Login,
    Read,
    Write,
    List,
    /// Any permission on the bucket, or the `metrics` permission.
    See,
    Settings,
    Metrics,
    Operate,
    Admin,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parameters {
    None,
    /// A bucket, as the last segment of the path.
    Bucket,
    /// `bucket` and `key`, in the query.
    Key,
    /// The switch `overview`, in the query.
    Overview,
}

/// The report needs a layout, and `starling cluster init` has not run yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NoCluster;

/// Who gets a report.
#[derive(Debug, Clone, Copy)]
pub enum Viewer<'a> {
    /// The user with whose credentials the nodes were asked. The nodes have already filtered their answers.
    Asker,
    /// A user on whose behalf a node has asked, with the node's own credentials. The answers contain the keys of all
    /// buckets.
    User(&'a Rights),
}

/// A report in the [`catalog`](crate::catalog).
#[derive(Clone, Copy)]
pub struct Entry {
    pub declaration: Declaration,
    /// Adds the schema of the report to a generator, and returns a reference to it.
    pub schema: fn(&mut SchemaGenerator) -> Schema,
    /// For a [`Surveyed`] report: creates the handler that gathers it.
    pub(crate) handler: Option<fn() -> Box<dyn SharedReport>>,
}

impl Declaration {
    pub const fn new(name: &'static str, summary: &'static str, topic: Topic, right: Right) -> Declaration {
        Declaration { name, summary, own_command: None, topic, right, parameters: Parameters::None }
    }

    /// A report about the cluster, for users with the permission `metrics`.
    pub const fn of_cluster(name: &'static str, summary: &'static str) -> Declaration {
        Declaration::new(name, summary, Topic::Cluster, Right::Metrics)
    }

    /// Names the report's own command, without `starling`.
    pub const fn command(self, command: &'static str) -> Declaration {
        Declaration { own_command: Some(command), ..self }
    }

    pub const fn parameters(self, parameters: Parameters) -> Declaration {
        Declaration { parameters, ..self }
    }

    /// The command that prints the report, without `starling`.
    pub fn cli_command(&self) -> String {
        self.own_command.map_or_else(|| format!("report {}", self.name), str::to_owned)
    }

    pub fn path(&self) -> String {
        match self.parameters {
            Parameters::None | Parameters::Key | Parameters::Overview => format!("/v1/{}", self.name),
            Parameters::Bucket => format!("/v1/{}/{{bucket}}", self.name),
        }
    }
}

impl Viewer<'_> {
    pub fn may_see(self, key: &ObjectKey) -> bool {
        match self {
            Viewer::Asker => true,
            Viewer::User(rights) => rights.allows(&Need::List(key.bucket().clone())),
        }
    }
}

impl Entry {
    pub(crate) fn surveyed<R: Surveyed>() -> Entry {
        Entry { handler: Some(shared::new::<R>), ..Entry::of_one_node::<R>() }
    }

    pub(crate) fn of_one_node<R: Declared>() -> Entry {
        Entry { declaration: R::DECLARATION, schema: SchemaGenerator::subschema_for::<R>, handler: None }
    }
}
