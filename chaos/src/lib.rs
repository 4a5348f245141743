//! Chaos experiments: faults on real nodes under load, followed by a verdict of the checker.
//!
//! An [`Experiment`] holds the options of the user. Its seed determines a [`FaultSchedule`]: which fault hits which
//! node, and when. [`run()`] starts the nodes, lets clients read and write, injects the planned faults, heals
//! everything, and asks the checker for broken promises. It returns an [`Outcome`], and [`page()`] renders this as an
//! HTML report.
//!
//! Nodes are killed, paused and wiped from outside. Faults of the network, disk and clock are injected by the nodes themselves:
//! they run with `--chaos` and receive their faults over the control service.
//!
//! Where to read next: [`plan`], `run.rs`, and `nemesis.rs` for how faults are injected. `test_cluster.rs` controls the nodes,
//! `backend.rs` their processes or containers, and `load.rs` the clients. [`forecast`] predicts from quorums which requests can
//! succeed. `starling-recorder` records the history, and `starling-checker` checks it.
//! `regions/` runs an experiment on several clusters, which [`links`] joins. `tables/` has the clients of DynamoDB's API.
//! [`program`] runs the user's own command beside the clients.
//!
//! Left out on purpose: faults that no promise covers, such as the loss of two disks at the same time.

mod address_book;
mod availability;
mod backend;
mod bank;
mod bank_backup;
mod chart;
mod classify_error;
mod colocated_network;
mod containers;
mod disk_loss;
pub mod experiment;
pub mod fault;
mod fault_sync;
pub mod forecast;
mod healing;
pub mod http;
mod injection;
mod judgement;
pub mod links;
mod load;
mod metrics;
mod monitor;
mod nemesis;
mod node_timeline;
pub mod outcome;
mod page;
pub mod partition;
pub mod plan;
mod preflight;
pub mod program;
mod regions;
mod ring_control;
mod run;
mod tables;
mod test_cluster;
mod typed_keys;

pub use experiment::{Experiment, InvalidExperiment, Target, Workload};
pub use fault::Fault;
pub use metrics::{SecondStats, StrictRequests, Unanswered};
pub use outcome::{Finding, Outcome};
pub use page::page;
pub use plan::FaultSchedule;
pub use preflight::local_members;
pub use run::{Progress, Stage, check, run};

/// Why an experiment has no outcome. This says nothing about the promises of the database.
#[derive(Debug, thiserror::Error)]
pub enum ChaosError {
    #[error(transparent)]
    InvalidExperiment(#[from] InvalidExperiment),
    #[error(transparent)]
    Local(#[from] starling_local::LocalError),
    #[error(transparent)]
    Client(#[from] starling_client::ClientError),
    /// Completes the sentence "timed out before …".
    #[error("timed out before {0}")]
    TimedOut(String),
    #[error("{0} was down already")]
    AlreadyDown(plan::NodeNumber),
    #[error("the volume of a container cannot be wiped")]
    CannotWipeContainer,
    #[error("the fault was not injected, because the node did not run or did not answer in time")]
    NotInjected,
    #[error("the node had not joined yet")]
    NotJoined,
    #[error("the data of the disk that was lost before was not yet on all its replicas again")]
    PreviousDiskNotRecovered,
    #[error("{0} exited on its own: see its log")]
    NodeExited(plan::NodeNumber),
    #[error("interrupted before the first fault")]
    Interrupted,
    #[error("the experiment itself failed: {0}")]
    Panicked(#[from] tokio::task::JoinError),
    #[error("cannot create a directory for the backup: {0}")]
    BackupDirectory(std::io::Error),
    #[error("cannot use the containers: {0}")]
    Containers(String),
    #[error("there is no verdict: {reason}; data and logs of the nodes are kept in {dir}")]
    NoVerdict { reason: String, dir: String },
    #[error(transparent)]
    Verdict(#[from] starling_recorder::VerdictError),
}
