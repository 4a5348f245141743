//! `starling completions`.

use std::process::ExitCode;

use clap::{Args, CommandFactory};
use clap_complete::Shell;

use crate::dispatch::Cli;
use crate::output::{Failure, Out};

const EXAMPLES: &str = "\
Examples:
  source <(starling completions bash)
  starling completions zsh > ~/.zfunc/_starling
  starling completions fish > ~/.config/fish/completions/starling.fish";

/// Print a completion script for a shell
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct CompletionsArgs {
    /// The shell
    shell: Shell,
}

pub fn run(args: CompletionsArgs, out: &Out) -> Result<ExitCode, Failure> {
    // The script is buffered because the generator panics if standard output is closed.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "starling", &mut script);
    out.raw(&script)?;
    Ok(ExitCode::SUCCESS)
}
