//! Groups the commands of `starling --help` under headings. clap has headings only for flags.

use clap::{Command, CommandFactory as _};

use crate::dispatch::Cli;

pub const MAX_WIDTH: usize = 100;

const GROUPS: [(&str, &[&str]); 7] = [
    ("Keys", &["get", "put", "delete", "counters", "sets", "maps", "strict", "transact", "snapshot", "lock"]),
    (
        "Buckets",
        &["buckets", "bucket", "keys", "range", "index", "query", "sql", "watch", "delete-all", "delete-range"],
    ),
    ("Import and backup", &["import", "export", "backup", "restore"]),
    ("Cluster", &["status", "doctor", "cluster", "node", "region", "locate", "repair", "tombstones", "report"]),
    ("Security", &["certs", "whoami", "user", "role", "token", "access-key"]),
    ("Development and testing", &["local", "bench", "chaos"]),
    ("Shell and help", &["shell", "completions", "man", "help"]),
];

/// The CLI with grouped help. Use it only to print help: it marks all commands as hidden, so that clap does not list them
/// a second time.
pub fn grouped() -> Command {
    let cli = with_help_command();
    let groups = GROUPS.map(|(heading, names)| render_group(&cli, heading, names)).join("\n");
    let template = ["{about-with-newline}\n{usage-heading} {usage}\n\n", groups.as_str(), "\n{all-args}{after-help}"];
    Cli::command()
        .mut_subcommands(|command| command.hide(true))
        .override_usage("starling [OPTIONS] <COMMAND>")
        .help_template(template.concat())
}

fn with_help_command() -> Command {
    let mut cli = Cli::command();
    cli.build();
    cli
}

/// Lets clap wrap and style the rows. The names are padded, so that the columns of all groups line up.
fn render_group(cli: &Command, heading: &'static str, names: &[&str]) -> String {
    let width = cli.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or_default();
    let rows = names.iter().filter_map(|name| {
        let about = cli.find_subcommand(name)?.get_about()?;
        Some(Command::new(format!("{name:width$}")).about(about.clone()))
    });
    let mut group = Command::new("group")
        .subcommands(rows)
        .subcommand_help_heading(heading)
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .max_term_width(MAX_WIDTH)
        .help_template("{all-args}");
    group.render_help().ansi().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::visible_subcommands;

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let cli = with_help_command();
        let mut visible: Vec<&str> = visible_subcommands(&cli).map(Command::get_name).collect();
        let mut listed = GROUPS.map(|(_, names)| names).concat();
        visible.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, visible);
    }
}
