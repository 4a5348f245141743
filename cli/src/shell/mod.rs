//! `starling shell`: runs one command after another.
//!
//! Each line has the arguments of one `starling` command, or a PartiQL statement (`statement.rs`). The shell adds default
//! options (`settings.rs`), a current bucket (`current_bucket.rs`), completion (`completion.rs`), and a history. Without a
//! terminal it reads a script, and ends at the first line that fails.

mod completion;
mod current_bucket;
mod settings;
mod statement;

use std::fs;
use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::process::ExitCode;

use clap::error::ErrorKind;
use rustyline::config::{BellStyle, CompletionType};
use rustyline::error::ReadlineError;
use rustyline::history::DefaultHistory;
use rustyline::{Config, Editor};
use starling_admin::probe::STATUS_LIMIT;
use starling_admin::units::plural;

use crate::args::{Global, xdg_dir};
use crate::connect::session::Session;
use crate::dispatch::mistakes::refuse;
use crate::dispatch::{self, Cli, Command};
use crate::output::{Failure, Format, Kind, Out};
use crate::shell::completion::Completer;
use crate::shell::current_bucket::CurrentBucket;
use crate::shell::settings::Settings;

/// The length of the history. Older lines are dropped.
const MOST_LINES_KEPT: usize = 10_000;
/// The exit code that a POSIX shell reports for a command that ctrl-C has ended.
const INTERRUPTED: u8 = 130;

/// Commands of the shell itself.
enum ShellCommand {
    Set(Vec<String>),
    Unset(String),
    Use(Vec<String>),
    Exit,
}

pub async fn run(global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let mut shell = Shell { global: global.clone(), settings: Settings::default(), bucket: CurrentBucket::default() };
    if !io::stdin().is_terminal() {
        return shell.run_script().await;
    }
    let status = match Session::open(global, STATUS_LIMIT).await {
        Ok(session) => format!("a cluster of {}", plural(session.layout().members().len(), "member")),
        // The shell starts anyway, because `local up` can start the cluster.
        Err(failure) if matches!(failure.kind, Kind::Unreachable | Kind::NoCluster) => failure.message,
        Err(failure) => return Err(failure),
    };
    out.note(format!("{status}; `help` lists the commands, tab completes, ctrl-D ends"));
    shell.run_interactive(Completer::new(global.clone()), out).await
}

struct Shell {
    /// Defaults for each line.
    global: Global,
    settings: Settings,
    bucket: CurrentBucket,
}

impl Shell {
    async fn run_script(&mut self) -> Result<ExitCode, Failure> {
        loop {
            let mut line = String::new();
            // Standard input is not kept locked: `put carts alice -` reads the following lines.
            let read = io::stdin().read_line(&mut line).map_err(|error| Failure::io("read standard input", &error))?;
            if read == 0 {
                return Ok(ExitCode::SUCCESS);
            }
            match self.run_line(&line).await {
                Some(code) if code == ExitCode::SUCCESS => {}
                Some(code) => return Ok(code),
                None => return Ok(ExitCode::SUCCESS),
            }
        }
    }

    async fn run_interactive(&mut self, completer: Completer, out: &Out) -> Result<ExitCode, Failure> {
        let config = Config::builder()
            .completion_type(CompletionType::List)
            .bell_style(BellStyle::None)
            .history_ignore_space(true)
            .max_history_size(MOST_LINES_KEPT)
            .map_err(|error| terminal(&error))?
            .build();
        let mut editor: Editor<Completer, DefaultHistory> =
            Editor::with_config(config).map_err(|error| terminal(&error))?;
        editor.set_helper(Some(completer));
        let mut history = xdg_dir("XDG_STATE_HOME", ".local/state").map(|state| state.join("starling/history"));
        if let Some(path) = &history {
            // The file does not exist before the first session.
            editor.load_history(path).unwrap_or_default();
        }
        loop {
            if let Some(completer) = editor.helper_mut() {
                completer.bucket = self.bucket.clone();
            }
            let line = match tokio::task::block_in_place(|| editor.readline(&self.bucket.to_string())) {
                Ok(line) => line,
                Err(ReadlineError::Interrupted) => continue,
                Err(ReadlineError::Eof) => break,
                Err(error) => return Err(terminal(&error)),
            };
            let kept = editor.add_history_entry(line.as_str()).map_err(|error| terminal(&error))?;
            if let Some(path) = history.as_deref().filter(|_| kept)
                && let Err(Failure { message, .. }) = save_history(&mut editor, path)
            {
                out.warn(format!(
                    "{message}; the history ends with this shell, unless XDG_STATE_HOME names a writable directory"
                ));
                history = None;
            }
            if self.run_line(&line).await.is_none() {
                break;
            }
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Runs a line, and prints its errors. Returns none for `exit`.
    async fn run_line(&mut self, line: &str) -> Option<ExitCode> {
        let out = Out::new(self.global.output);
        let fail = |failure: Failure| out.exit_with(&failure);
        let words = statement::statement_in(line).map_or_else(|| shlex::split(line), statement::command_for);
        let Some(words) = words else {
            return Some(fail(Failure::usage("a quote is not closed")));
        };
        match shell_command(&words) {
            Some(ShellCommand::Exit) => None,
            Some(ShellCommand::Set(words)) => Some(match self.settings.set(&words) {
                Ok(()) if words.is_empty() => {
                    out.raw(self.settings.to_string().as_bytes()).map_or_else(fail, |()| ExitCode::SUCCESS)
                }
                Ok(()) => ExitCode::SUCCESS,
                Err(failure) => fail(failure),
            }),
            Some(ShellCommand::Unset(name)) => {
                Some(self.settings.unset(&name).map_or_else(fail, |()| ExitCode::SUCCESS))
            }
            Some(ShellCommand::Use(words)) => {
                // After a failure, no later line may reach the former bucket.
                self.bucket = CurrentBucket::default();
                let selected = CurrentBucket::select(&words, &self.global).await.map(|bucket| self.bucket = bucket);
                Some(selected.map_or_else(fail, |()| ExitCode::SUCCESS))
            }
            None if words.is_empty() => Some(ExitCode::SUCCESS),
            None => Some(self.command(words).await),
        }
    }

    async fn command(&self, mut words: Vec<String>) -> ExitCode {
        // The line may be copied from a guide.
        if words.len() > 1 && words[0] == "starling" {
            words.remove(0);
        }
        let words = match self.bucket.add_to(words) {
            Ok(words) => words,
            Err(failure) => return Out::new(self.global.output).exit_with(&failure),
        };
        let cli = match self.settings.parse(words.clone()) {
            Ok(cli) => cli,
            Err(error) => {
                let hint = self.bucket.hint().filter(|_| error.kind() == ErrorKind::UnknownArgument);
                let code = refuse(error, &words, self.global.output);
                hint.into_iter().for_each(|hint| Out::new(self.global.output).warn(hint));
                return code;
            }
        };
        let cli = self.with_defaults(cli);
        let out = Out::new(cli.global.output);
        if matches!(&cli.command, Command::Lock(args) if args.takes_signals()) {
            return out.exit_with(
                &Failure::usage("`lock run` works only outside this shell").hint("use `lock acquire` here"),
            );
        }
        let (hint, is_watch) = (cli.command.interrupt_hint(), matches!(cli.command, Command::Watch(_)));
        let done = dispatch::run(cli, &out);
        let ended = tokio::select! {
            // A command that ends by itself at ctrl-C keeps its own result.
            biased;
            ended = done => ended,
            _ = tokio::signal::ctrl_c() => match hint {
                Some(hint) => Err(Failure::failed("interrupted").hint(hint)),
                // Ctrl-C is the usual end of a watch.
                None if is_watch => Ok(ExitCode::from(INTERRUPTED)),
                None => Err(Failure::failed("interrupted; the last request may have been applied or not")),
            },
        };
        ended.unwrap_or_else(|failure| out.exit_with(&failure))
    }

    fn with_defaults(&self, cli: Cli) -> Cli {
        let Cli { global: Global { nodes, config, output, login, is_unattended }, command } = cli;
        let nodes = if nodes.is_empty() { self.global.nodes.clone() } else { nodes };
        let output = if output == Format::default() { self.global.output } else { output };
        let (config, login) = (config.or_else(|| self.global.config.clone()), login.or(self.global.login.clone()));
        Cli { global: Global { nodes, config, output, login, is_unattended }, command }
    }
}

fn shell_command(words: &[String]) -> Option<ShellCommand> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match words[..] {
        ["exit" | "quit"] => Some(ShellCommand::Exit),
        ["set", ref rest @ ..] => Some(ShellCommand::Set(rest.iter().map(|word| (*word).to_owned()).collect())),
        ["use", ref rest @ ..] => Some(ShellCommand::Use(rest.iter().map(|word| (*word).to_owned()).collect())),
        ["unset", name] => Some(ShellCommand::Unset(name.to_owned())),
        _ => None,
    }
}

fn terminal(error: &ReadlineError) -> Failure {
    Failure::failed(format!("cannot read from the terminal: {error}"))
}

/// Saves each line at once, in case the shell is killed. rustyline makes the file private.
fn save_history(editor: &mut Editor<Completer, DefaultHistory>, path: &Path) -> Result<(), Failure> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder).map_err(|error| Failure::io(format_args!("create {}", folder.display()), &error))?;
    }
    let appended = editor.append_history(path);
    appended.map_err(|error| Failure::failed(format!("cannot write {}: {error}", path.display())))
}
