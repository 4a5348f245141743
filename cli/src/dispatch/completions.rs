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

/// Print the script with which a shell completes commands and options
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct CompletionsArgs {
    /// The shell
    shell: Shell,
}

pub fn run(args: CompletionsArgs, out: &Out) -> Result<ExitCode, Failure> {
    // Not directly to standard output: the generator panics if that is closed.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "starling", &mut script);
    out.raw(&script)?;
    Ok(ExitCode::SUCCESS)
}
