//! A module for each command. `report/` has the output.

pub mod access;
pub mod bench;
pub mod bucket;
pub mod buckets;
pub mod certs;
pub mod chaos;
pub mod cluster;
pub mod completions;
pub mod delete;
pub mod delete_all;
pub mod doctor;
pub mod export;
pub mod get;
pub mod import;
pub mod keys;
pub mod local;
pub mod locate;
pub mod man;
pub mod node;
pub mod put;
pub mod repair;
pub mod shell;
pub mod tombstones;
pub mod top;
pub mod watch;

use std::process::ExitCode;

use crate::args::{Cli, Command};
use crate::failure::Failure;
use crate::output::Out;

pub async fn run(cli: Cli, out: &Out) -> Result<ExitCode, Failure> {
    let Cli { global, command } = cli;
    match command {
        Command::Get(args) => get::run(args, &global, out).await,
        Command::Put(args) => put::run(args, &global, out).await,
        Command::Delete(args) => delete::run(args, &global, out).await,
        Command::DeleteAll(args) => delete_all::run(args, &global, out).await,
        Command::Keys(args) => keys::run(args, &global, out).await,
        Command::Buckets(args) => buckets::run(args, &global, out).await,
        Command::Bucket(args) => bucket::run(args, &global, out).await,
        Command::Repair(args) => repair::run(args, &global, out).await,
        Command::Tombstones(args) => tombstones::run(args, &global, out).await,
        Command::Import(args) => import::run(args, &global, out).await,
        Command::Export(args) => export::run(args, &global, out).await,
        Command::Locate(args) => locate::run(args, &global, out).await,
        Command::Cluster(args) => cluster::run(args, &global, out).await,
        Command::Node(args) => node::run(args, &global, out).await,
        Command::Doctor(args) => doctor::run(args, &global, out).await,
        Command::Certs(args) => certs::run(args, &global, out),
        Command::Whoami(args) => access::whoami::run(args, &global, out).await,
        Command::User(args) => access::user::run(args, &global, out).await,
        Command::Role(args) => access::role::run(args, &global, out).await,
        Command::Token(args) => access::token::run(args, &global, out).await,
        Command::Local(args) => local::run(args, &global, out).await,
        Command::Bench(args) => bench::run(args, &global, out).await,
        Command::Chaos(args) => chaos::run(args, &global, out).await,
        Command::Shell(args) => shell::run(args, &global, out).await,
        Command::Completions(args) => completions::run(args, out),
        Command::Man(args) => man::run(&args),
    }
}
