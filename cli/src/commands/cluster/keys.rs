//! `starling cluster gossip-key` and `context-key`: replace the keys that the nodes share.

use std::time::Duration;

use clap::{Args, Subcommand};
use starling_admin::key_rotation::{RotationReport, rotate};
use starling_admin::names::Names;
use starling_admin::probe::STATUS_LIMIT;
use starling_core::keyring::KeyPurpose;

use crate::args::{Global, parse_duration};
use crate::connect::admin::connect;
use crate::output::{Failure, Intent};

const GOSSIP: &str = "\
Examples:
  starling cluster gossip-key rotate

All members get a new key, then use it, then forget the old one. Gossip goes on meanwhile. All members have to be up; after an \
interruption the same command continues.";

const CONTEXTS: &str = "\
Examples:
  starling cluster context-key rotate
  starling cluster context-key rotate --retire-old     after a key has leaked

All members get a new key, then sign with it. Contexts that clients hold stay valid, unless the old keys are retired: then these \
clients have to read again. All members have to be up; after an interruption the same command continues.";

/// Replace the key that seals gossip in a secure cluster
#[derive(Debug, Args)]
#[command(after_help = GOSSIP)]
pub struct GossipKeyArgs {
    #[command(subcommand)]
    command: GossipKeyCommand,
}

#[derive(Debug, Subcommand)]
enum GossipKeyCommand {
    /// Create a new key, and retire the old key
    #[command(after_help = GOSSIP)]
    Rotate(Limit),
}

/// Replace the key that signs contexts in a secure cluster
#[derive(Debug, Args)]
#[command(after_help = CONTEXTS)]
pub struct ContextKeyArgs {
    #[command(subcommand)]
    command: ContextKeyCommand,
}

#[derive(Debug, Subcommand)]
enum ContextKeyCommand {
    /// Create a new key, and sign with it
    #[command(after_help = CONTEXTS)]
    Rotate {
        /// Refuse contexts that were signed with earlier keys
        #[arg(long)]
        retire_old: bool,
        #[command(flatten)]
        limit: Limit,
    },
}

#[derive(Debug, Args)]
struct Limit {
    /// The longest time to wait for the members
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    timeout: Duration,
}

impl GossipKeyArgs {
    pub async fn run(self, global: &Global) -> Result<RotationReport, Failure> {
        let GossipKeyCommand::Rotate(limit) = self.command;
        run(KeyPurpose::Gossip, true, limit, global).await
    }
}

impl ContextKeyArgs {
    pub async fn run(self, global: &Global) -> Result<RotationReport, Failure> {
        let ContextKeyCommand::Rotate { retire_old, limit } = self.command;
        run(KeyPurpose::Contexts, retire_old, limit, global).await
    }
}

async fn run(purpose: KeyPurpose, retire: bool, limit: Limit, global: &Global) -> Result<RotationReport, Failure> {
    let (control, view) = connect(global, STATUS_LIMIT).await?;
    let rotated = rotate(&control, purpose, retire, limit.timeout).await;
    rotated.map_err(|error| Failure::from_client(error, Intent::Write(None), &Names::of_view(&view)))
}
