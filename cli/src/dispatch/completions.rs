//! `starling completions`.

use std::process::ExitCode;

use clap::builder::Resettable;
use clap::{Args, Command, CommandFactory};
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
    clap_complete::generate(args.shell, &mut without_hidden(&Cli::command()), "starling", &mut script);
    out.raw(&script)?;
    Ok(ExitCode::SUCCESS)
}

/// Rebuilds `command` without its hidden subcommands. clap would offer them as completions, and cannot remove them.
fn without_hidden(command: &Command) -> Command {
    if !command.get_subcommands().any(Command::is_hide_set) {
        return command.clone().mut_subcommands(|inner| without_hidden(&inner));
    }
    let visible = command.get_subcommands().filter(|inner| !inner.is_hide_set()).map(without_hidden);
    Command::new(command.get_name().to_owned())
        .about(command.get_about().cloned().unwrap_or_default())
        .version(
            command.get_version().map_or(Resettable::Reset, |version| Resettable::Value(version.to_owned().into())),
        )
        .args(command.get_arguments())
        .subcommands(visible)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completions_leave_out_hidden_commands() {
        let cli = without_hidden(&Cli::command());
        let local = cli.find_subcommand("local").unwrap();
        assert!(local.find_subcommand("up").is_some() && local.find_subcommand("relay").is_none());
        cli.debug_assert();
    }
}
