//! The `starling-node` binary: its command line and its exit codes.

use std::ffi::{OsString, c_int};
use std::io::{ErrorKind, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use rustix::fs::Mode;
use rustix::process::umask;
use starling_proto::build_id;
use starling_proto::names::MAX_LOOKUPS;

use crate::config::{Config, KEYS, Key, Settings};
use crate::lifecycle::Ended;
use crate::process::disk_reserve;
use crate::process::inspection::NextStart;
use crate::process::probe;
use crate::process::run::run;
use crate::process::threads::Threads;
use crate::runtime::logging;

/// Threads for blocking work: the disk, and name lookups. They start when needed, and end when idle.
const MAX_BLOCKING_THREADS: usize = 40 + MAX_LOOKUPS;

/// Blocking work may take this long to finish before the process ends or restarts.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the command line. `save_memory` tunes the allocator for a tight memory limit, and is called before other threads
/// exist.
pub fn main(save_memory: fn()) -> ExitCode {
    let matches = command().get_matches();
    ExitCode::from(match matches.subcommand() {
        Some(("config", of_config)) => report(print_config(of_config)),
        Some(("man", _)) => report(print_manual()),
        Some(("probe", of_probe)) => report(probe_node(of_probe)),
        _ => {
            let code = report(serve(&matches, save_memory));
            logging::flush();
            // Skip the exit handlers. A normal exit waits for RocksDB's threads, which may be stuck on a hung disk.
            _exit(code.into())
        }
    })
}

unsafe extern "C" {
    // SAFETY: POSIX has this function. It takes any status, ends the process at once, and does not return.
    safe fn _exit(status: c_int) -> !;
}

/// Prints an error, and returns the exit code.
fn report(outcome: anyhow::Result<()>) -> u8 {
    let Err(error) = outcome else { return 0 };
    logging::print_error(&format!("starling-node: {error:#}"));
    if error.is::<Usage>() { 2 } else { 1 }
}

/// The configuration is invalid. Exit code 2.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Usage(String);

fn command() -> Command {
    let config = Command::new("config")
        .about("Print the effective settings, and where each comes from")
        .after_help("Example:\n  starling-node config --name n1 --listen 127.0.0.1:7402");
    with_settings(Command::new("starling-node"))
        .version(build_id())
        .about("One node of a Starling cluster")
        .after_help(
            "Settings come from the TOML file given by --config, environment variables (STARLING_NAME, …) and flags; \
             flags win.\n\nExamples:\n  starling-node --name n1 --seeds 127.0.0.1:7402\n  \
             starling-node --config /etc/starling/starling.toml\n  starling-node config --name n1",
        )
        .subcommand(config)
        .subcommand(Command::new("probe").about("Succeed if the node in this container is alive").after_help(
            "It needs only the setting `listen`. If exactly one node runs here, the probe takes the flags of that node.",
        ))
        .subcommand(Command::new("man").about("Print the manual page"))
}

fn print_manual() -> anyhow::Result<()> {
    let mut page = Vec::new();
    clap_mangen::Man::new(command()).render(&mut page)?;
    print(&page)
}

/// Prints to standard output. A closed pipe, as with `| head`, is not an error.
fn print(text: &[u8]) -> anyhow::Result<()> {
    let mut output = std::io::stdout().lock();
    match output.write_all(text).and_then(|()| output.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error).context("cannot print"),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn with_settings(command: Command) -> Command {
    let file =
        Arg::new("config").long("config").env("STARLING_CONFIG").value_name("FILE").help("A TOML file of settings");
    KEYS.iter().fold(command.arg(file.global(true)), |command, key| {
        let default = key.default.filter(|default| !default.is_empty());
        let help = default.map_or_else(|| key.help.to_owned(), |default| format!("{} [default: {default}]", key.help));
        let arg = Arg::new(key.name).long(key.flag()).value_name("VALUE").help(help).global(true);
        // A boolean flag without a value means true.
        let is_switch = key.default == Some("false");
        command.arg(if is_switch {
            arg.num_args(0..=1).require_equals(true).default_missing_value("true")
        } else {
            arg
        })
    })
}

fn settings(matches: &ArgMatches) -> anyhow::Result<Settings> {
    let path: Option<PathBuf> = matches.get_one::<String>("config").map(PathBuf::from);
    let read = |path: &Path| std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()));
    let text = path.as_deref().map(read).transpose()?;
    let file = path.as_deref().zip(text.as_deref());
    let given = |key: &&str| matches.get_one::<String>(key).cloned();
    let flags = KEYS.iter().filter_map(|key| Some((key.name.to_owned(), given(&key.name)?)));
    // Skip variables whose name is not UTF-8, because they cannot be Starling's. A value that is not UTF-8 is reported
    // as invalid later.
    let text =
        |(name, value): (OsString, OsString)| Some((name.into_string().ok()?, value.to_string_lossy().into_owned()));
    Ok(Settings::collect(file, std::env::vars_os().filter_map(text), flags))
}

fn config(settings: &Settings) -> anyhow::Result<Config> {
    Config::from_settings(settings).map_err(|mistakes| Usage(mistakes.to_string()).into())
}

fn print_config(matches: &ArgMatches) -> anyhow::Result<()> {
    let settings = settings(matches)?;
    for warning in &settings.warnings {
        eprintln!("warning: {warning}");
    }
    let width = KEYS.iter().map(|key| key.name.len()).max().unwrap_or(0);
    let line = |key: &Key| match settings.get(key.name) {
        Some((value, source)) => format!("{:<width$} = {value:<24} # {source}\n", key.name),
        None => format!("{:<width$}   {:<24} # not set\n", key.name, ""),
    };
    print(KEYS.iter().map(line).collect::<String>().as_bytes())?;
    let files = config(&settings)?.security.files;
    files.map_or(Ok(()), |files| files.check_for_root_ca()).map_err(|error| Usage(error.to_string()).into())
}

fn probe_node(of_probe: &ArgMatches) -> anyhow::Result<()> {
    let parsed = probe::command_lines("starling-node").into_iter().map(|words| command().try_get_matches_from(words));
    let nodes: Vec<ArgMatches> = parsed.flatten().filter(|matches| matches.subcommand().is_none()).collect();
    let is_named = of_probe.contains_id("listen") || of_probe.value_source("config") == Some(ValueSource::CommandLine);
    let settings = settings(match &nodes[..] {
        [only] if !is_named => only,
        _ => of_probe,
    })?;
    let (listen, from) = settings.get("listen").expect("it has a default");
    let invalid = |_| Usage(format!("listen ({from}): `{listen}` is not an address such as 127.0.0.1:7401"));
    probe::probe(listen.parse().map_err(invalid)?)
}

fn serve(matches: &ArgMatches, save_memory: fn()) -> anyhow::Result<()> {
    // Look up the binary's path now. After an upgrade has replaced the file, the system reports the path as deleted.
    let program = std::env::current_exe();
    // All files that this process creates may hold user data, so only their owner gets access.
    umask(Mode::RWXG | Mode::RWXO);
    let settings = settings(matches)?;
    let mut config = config(&settings)?;
    if config.memory.is_tight {
        save_memory();
    }
    logging::install(&config.log).map_err(|error| Usage(format!("log: {error}")))?;
    for warning in &settings.warnings {
        tracing::warn!("{warning}");
    }
    disk_reserve::provide(&mut config, &settings);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .worker_threads(config.threads.unwrap_or_else(|| Threads::of_this_machine(&config.memory).requests))
        .max_blocking_threads(MAX_BLOCKING_THREADS)
        .build()
        .context("cannot start the runtime")?;
    let next_start = next_start(matches, &config, program.as_ref().ok().cloned());
    let ended = runtime.block_on(run(config, next_start));
    // Do not wait long for the remaining work: it is no longer needed, and a hung disk must not delay the exit.
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    match ended? {
        Ended::Stopped => Ok(()),
        Ended::MustRestart(_) => restart(&program.context("cannot find this program to restart it")?),
    }
}

fn next_start(matches: &ArgMatches, running: &Config, program: Option<PathBuf>) -> NextStart {
    // A configuration from a pipe, such as `<(command)` in a shell, cannot be read again, so keep the running
    // configuration.
    let is_pipe = matches.get_one::<String>("config").is_some_and(|path| !Path::new(path).is_file());
    let (matches, running) = (matches.clone(), running.clone());
    let read = move || if is_pipe { Ok(running.clone()) } else { config(&settings(&matches)?) };
    NextStart { program, config: Box::new(read) }
}

/// Restarts with `exec`, which keeps the process id and closes all open files. No supervisor is needed.
fn restart(program: &Path) -> anyhow::Result<()> {
    tracing::info!(program = %program.display(), "restarting");
    logging::flush();
    let error = std::process::Command::new(program).args(std::env::args_os().skip(1)).exec();
    Err(error).with_context(|| format!("cannot restart {}", program.display()))
}
