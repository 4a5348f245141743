//! Generates `docs/reference/cli.md` from the declarations of the commands.

use std::{env, fs};

use clap::{Arg, Command, CommandFactory as _};

use crate::args::login::HEADING;
use crate::dispatch::{Cli, visible_subcommands};

const INTRODUCTION: &str = "\
# CLI

<!-- `make reference` generates this page from the declarations in cli/src. -->

The commands and flags of `starling`. `starling COMMAND --help` adds examples and details. \
[Configuration](configuration.md#command-line) describes the configuration file and further environment variables.

A key that is not UTF-8 is shown with escapes such as `\\xff`, and as base64 in JSON. Arguments are not unescaped, \
so pass such a key as raw bytes, as with bash's `$'\\xff'`.";

#[test]
fn the_cli_reference_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/cli.md");
    if env::var("STARLING_UPDATE_DOCS").is_ok_and(|value| value == "1") {
        fs::write(path, page()).unwrap();
    } else {
        assert!(fs::read_to_string(path).unwrap() == page(), "{path} is stale: run `make reference`");
    }
}

fn page() -> String {
    let cli = Cli::command();
    let help = cli.get_after_help().unwrap().to_string();
    let exit_codes = help.lines().find(|line| line.starts_with("Exit codes")).unwrap();
    let global: String = cli.get_arguments().map(|flag| format!("{} {} |\n", row(flag), variable(flag))).collect();
    let commands: String = visible_subcommands(&cli).map(|command| section(command, "starling", "##")).collect();
    format!(
        "{INTRODUCTION}\n\n{exit_codes}\n\n## Flags of every command\n\n\
         | flag | default | meaning | environment variable |\n| --- | --- | --- | --- |\n{global}{commands}"
    )
}

/// The CLI reads its variables without clap, so clap does not know them.
fn variable(flag: &Arg) -> String {
    match flag.get_long().unwrap() {
        "node" => "`STARLING_NODES`".to_owned(),
        name if name == "config" || flag.get_help_heading() == Some(HEADING) => {
            format!("`STARLING_{}`", name.to_uppercase().replace('-', "_"))
        }
        _ => String::new(),
    }
}

fn section(command: &Command, parent: &str, level: &str) -> String {
    let name = format!("{parent} {}", command.get_name());
    let mut text = format!("\n{level} {name}\n\n{}.\n", command.get_about().unwrap());
    text.extend(command.get_visible_aliases().map(|alias| format!("\nAlias: `{parent} {alias}`.\n")));
    let rows: String = command.get_arguments().map(|argument| row(argument) + "\n").collect();
    if !rows.is_empty() {
        text += &format!("\n| argument | default | meaning |\n| --- | --- | --- |\n{rows}");
    }
    text.extend(visible_subcommands(command).map(|below| section(below, &name, "###")));
    text
}

fn row(argument: &Arg) -> String {
    let help = argument.get_help().unwrap().to_string();
    let literal = argument.get_default_values().iter().find(|default| !default.is_empty());
    let literal = literal.map(|default| format!("`{}`", default.display())).unwrap_or_default();
    let (help, default) = match help.split_once(" [default: ") {
        Some((help, default)) => (help, default.trim_end_matches(']')),
        None if argument.is_required_set() => (help.as_str(), "required"),
        None => (help.as_str(), literal.as_str()),
    };
    let values: Vec<String> =
        argument.get_possible_values().iter().map(|value| format!("`{}`", value.get_name())).collect();
    let has_values = argument.get_action().takes_values() && !values.is_empty();
    let values = if has_values { format!(". Values: {}", values.join(", ")) } else { String::new() };
    format!("| `{}` | {default} | {}{values} |", syntax(argument), help.replace('|', "\\|"))
}

/// For example `-n, --lines LINES` or `NODE...`.
fn syntax(argument: &Arg) -> String {
    let names = argument.get_value_names().filter(|_| argument.get_action().takes_values());
    let value = names.map(|names| names.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "));
    let is_optional = argument.get_num_args().is_some_and(|range| range.min_values() == 0);
    let is_repeated = matches!(argument.get_action(), clap::ArgAction::Append);
    let words = [
        argument.is_last_set().then(|| "--".to_owned()),
        argument.get_short().map(|short| format!("-{short},")),
        argument.get_long().map(|long| format!("--{long}")),
        value.map(|value| if is_optional { format!("[{value}]") } else { value }),
    ];
    words.into_iter().flatten().collect::<Vec<_>>().join(" ") + if is_repeated { "..." } else { "" }
}
