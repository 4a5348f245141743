//! The documentation matches what the programs do.

use std::process::Command;

use starling_core::fault::Fault;
use starling_core::settings::Setting;
use starling_node::config::{KEYS, Settings, Source};

const SIMULATOR: &str = include_str!("../../../docs/reference/simulator.md");
const CONFIGURATION: &str = include_str!("../../../docs/reference/configuration.md");

#[test]
fn the_quoted_command_prints_the_quoted_transcript() {
    let section = SIMULATOR.split("\n## ").find(|section| section.starts_with("Reading a transcript\n"));
    let section = section.expect("docs/reference/simulator.md has this section");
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
fn the_table_of_deliberate_faults_is_complete() {
    for fault in Fault::ALL {
        let row = format!("\n| {fault} | {} | ", fault.mistake());
        assert_eq!(SIMULATOR.matches(&row).count(), 1, "expected one row that begins with{row}");
    }
}

#[test]
fn the_table_of_node_settings_is_complete_and_has_the_defaults() {
    let settings = collect(&[], &[("name", "NAME")]);
    let default_of = |name| match settings.get(name) {
        Some((value, Source::Default)) => value.to_owned(),
        _ => String::new(),
    };
    let mut expected: Vec<(String, String)> =
        KEYS.iter().map(|key| (key.name.to_owned(), default_of(key.name))).collect();
    expected.sort();
    assert_eq!(names_and_defaults("Nodes"), expected);
}

#[test]
fn the_table_of_bucket_settings_is_complete() {
    let documented: Vec<String> = names_and_defaults("Buckets").into_iter().map(|(name, _)| name).collect();
    let mut expected = Setting::ALL.map(Setting::name);
    expected.sort_unstable();
    assert_eq!(documented, expected);
}

/// A node warns about every unknown `STARLING_…` variable, so it has to know the variables of the CLI.
#[test]
fn a_node_accepts_the_variables_of_the_command_line() {
    for (variable, _) in names_and_defaults("Command line") {
        let settings = collect(&[(&variable, "x")], &[]);
        assert_eq!((settings.mistakes, settings.warnings), (vec![], vec![]), "{variable}");
    }
}

/// The first two columns of the first table below a heading of `docs/reference/configuration.md`, sorted.
fn names_and_defaults(heading: &str) -> Vec<(String, String)> {
    let (_, section) = CONFIGURATION
        .split_once(&format!("\n## {heading}\n"))
        .expect("docs/reference/configuration.md has this section");
    let table = section.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| line.starts_with('|'));
    let cell = |text: &str| text.trim().trim_matches('`').to_owned();
    let pair = |row: &str| {
        let mut cells = row.split('|').skip(1).map(cell);
        (cells.next().unwrap_or_default(), cells.next().unwrap_or_default())
    };
    let mut pairs: Vec<(String, String)> = table.skip(2).map(pair).collect();
    pairs.sort();
    pairs
}

fn collect(environment: &[(&str, &str)], flags: &[(&str, &str)]) -> Settings {
    let owned = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    };
    Settings::collect(None, owned(environment).into_iter(), owned(flags).into_iter())
}

/// Translates `make simulate SEED=2 FAULT=…` to the arguments that the Makefile passes to the simulator.
fn flags(command: &str) -> Vec<String> {
    let words =
        command.strip_prefix("make simulate ").expect("docs/reference/simulator.md quotes a make command").split(' ');
    let flag = |word: &str| {
        let (name, value) = word.split_once('=').expect("NAME=VALUE");
        format!("--{}={value}", name.to_lowercase())
    };
    std::iter::once("run".to_owned()).chain(words.map(flag)).collect()
}
