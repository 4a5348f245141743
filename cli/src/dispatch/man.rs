//! `starling man`.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, CommandFactory};

use crate::dispatch::Cli;
use crate::output::Failure;

const EXAMPLES: &str = "\
Examples:
  starling man ~/.local/share/man/man1     then: man starling-put
  starling-node man > ~/.local/share/man/man1/starling-node.1";

/// Write the manual pages, one for each command
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ManArgs {
    /// The directory to write them to; it is created if it does not exist
    dir: PathBuf,
}

pub fn run(args: &ManArgs) -> Result<ExitCode, Failure> {
    let written = fs::create_dir_all(&args.dir).and_then(|()| clap_mangen::generate_to(Cli::command(), &args.dir));
    written.map_err(|error| Failure::io(format_args!("write manual pages into {}", args.dir.display()), &error))?;
    Ok(ExitCode::SUCCESS)
}
