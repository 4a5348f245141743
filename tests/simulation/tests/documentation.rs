//! The documentation matches what the programs do.

use std::process::Command;
use std::{env, fs, iter};

use starling_core::settings::{AnySetting, Setting};
use starling_node::config::{KEYS, Key, Settings};

const SIMULATOR: &str = include_str!("../../../docs/internals/simulator.md");
const CONFIGURATION: &str = include_str!("../../../docs/reference/configuration.md");

#[test]
fn the_quoted_command_prints_the_quoted_transcript() {
    let section = SIMULATOR.split("\n## ").find(|section| section.starts_with("Reading a transcript\n"));
    let section = section.expect("docs/internals/simulator.md has this section");
    let indented: Vec<&str> = section.lines().filter_map(|line| line.strip_prefix("    ")).collect();
    let (command, quoted) = indented.split_first().expect("a command and its output are quoted");
    let output = Command::new(env!("CARGO_BIN_EXE_starling-simulate")).args(flags(command)).output().unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    let printed: Vec<String> = printed.lines().map(without_numbers).collect();
    assert!(!quoted.is_empty());
    for line in quoted {
        assert!(printed.contains(&without_numbers(line)), "`{command}` prints nothing of the form `{line}`");
    }
}

/// Removes times and ids from a line, because they change with every change of the product's timing.
fn without_numbers(line: &str) -> String {
    let is_number = |word: &str| {
        word.contains(|letter: char| letter.is_ascii_digit())
            || (word.len() == 4 && word.chars().all(|letter| letter.is_ascii_hexdigit()))
    };
    let words = line.trim().split_inclusive(|letter: char| !letter.is_ascii_alphanumeric());
    let masked = words.map(|word| {
        let (text, end) = word.split_at(word.trim_end_matches(|letter: char| !letter.is_ascii_alphanumeric()).len());
        if is_number(text) { format!("#{end}") } else { word.to_owned() }
    });
    masked.collect()
}

#[test]
fn the_configuration_reference_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md");
    let page = fs::read_to_string(path).unwrap();
    let rows: String = table_rows(&page, "Nodes").map(|row| format!("{row}\n")).collect();
    let current = page.replacen(&rows, &KEYS.iter().map(row_of).collect::<String>(), 1);
    if env::var("STARLING_UPDATE_DOCS").is_ok_and(|value| value == "1") {
        fs::write(path, current).unwrap();
    } else {
        assert!(page == current, "{path} is stale: run `make reference`");
    }
}

fn row_of(key: &Key) -> String {
    let literal = key.default.filter(|default| !default.is_empty()).map(|default| format!("`{default}`"));
    let (help, default) = match key.help.split_once(" [default: ") {
        Some((help, default)) => (help, default.trim_end_matches(']')),
        None => (key.help, literal.as_deref().unwrap_or_default()),
    };
    let details = key.details.map(|details| format!(" {details}.")).unwrap_or_default();
    format!("| `{}` | {default} | {help}.{details} |\n", key.name)
}

#[test]
fn the_table_of_bucket_settings_is_complete() {
    let documented = names_in_table("Buckets");
    let mut expected =
        [&Setting::ALL.map(Setting::name)[..], &[Setting::Pr.name(), Setting::Pw.name(), AnySetting::FEED]].concat();
    expected.sort_unstable();
    assert_eq!(documented, expected);
}

/// A node warns about every unknown `STARLING_…` variable, so it has to know the variables of the CLI.
#[test]
fn a_node_accepts_the_variables_of_the_command_line() {
    for variable in names_in_table("Command line") {
        let settings = Settings::collect(None, iter::once((variable.to_owned(), "x".to_owned())), iter::empty());
        assert_eq!((settings.mistakes, settings.warnings), (vec![], vec![]), "{variable}");
    }
}

/// The names in the first column of the first table below a heading of `docs/reference/configuration.md`, sorted.
fn names_in_table(heading: &str) -> Vec<&'static str> {
    let mut names: Vec<&str> = table_rows(CONFIGURATION, heading).flat_map(names_in_first_column).collect();
    names.sort_unstable();
    names
}

fn names_in_first_column(row: &str) -> impl Iterator<Item = &str> {
    row.split('|').nth(1).expect("a row has columns").split('`').skip(1).step_by(2)
}

/// The rows of the first table below a heading, without the table's header.
fn table_rows<'a>(page: &'a str, heading: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let (_, section) = page.split_once(&format!("\n## {heading}\n")).expect("the page has this section");
    section.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| line.starts_with('|')).skip(2)
}

/// Translates `make simulate SEED=2 FAULT=…` to the arguments that the Makefile passes to the simulator.
fn flags(command: &str) -> Vec<String> {
    let words =
        command.strip_prefix("make simulate ").expect("docs/internals/simulator.md quotes a make command").split(' ');
    let flag = |word: &str| {
        let (name, value) = word.split_once('=').expect("NAME=VALUE");
        format!("--{}={value}", name.to_lowercase())
    };
    iter::once("run".to_owned()).chain(words.map(flag)).collect()
}
