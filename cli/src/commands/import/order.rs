//! Finds keys that the ranges of an ordered bucket would not group or sort as people expect.

use starling_admin::blob::Blob;
use starling_admin::units::plural;
use starling_import::{RecordFormat, Surprise, Surprises};

use crate::commands::import::ImportArgs;
use crate::commands::import::check::{Allowance, Finding};
use crate::commands::import::files::Files;
use crate::output::Failure;

pub fn findings(surprises: &Surprises, files: &Files, args: &ImportArgs) -> Result<Vec<Finding>, Failure> {
    let properties = args.bucket.name().properties();
    if !properties.has_ranges() || properties.holds_items() {
        return Ok(Vec::new());
    }
    // The export of an ordered bucket is restored as it was.
    if files.first().records()?.bucket_type().properties().has_ranges() {
        return Ok(Vec::new());
    }
    let mut findings = Vec::new();
    if surprises.without_group > 0 {
        findings.push(without_group(surprises.without_group));
    }
    // With a type, even `text`, the user has chosen the order of a field.
    let is_untyped = |position: usize| !args.has_type(&args.key[position]);
    for (&position, &surprise) in surprises.of_fields.iter().filter(|(position, _)| is_untyped(**position)) {
        findings.push(misordered(&args.key[position], surprise, args));
    }
    // JSON says itself whether a value is a number or text.
    if args.has_parts() && files.all().iter().any(|file| file.format() == RecordFormat::Csv) {
        let is_new = |position: &&usize| is_untyped(**position) && !surprises.of_fields.contains_key(*position);
        let positions = surprises.integers_as_text.iter().filter(is_new);
        findings.extend(positions.map(|position| integers_as_text(&args.key[*position])));
    }
    Ok(findings)
}

fn without_group(records: u64) -> Finding {
    finding(
        format!("found {} without a `/` in the key, which no range would find", plural(records, "record")),
        "For CSV and JSON, name the group and the sort key, as in `--key device --key time`".to_owned(),
    )
}

fn misordered(name: &str, surprise: Surprise, args: &ImportArgs) -> Finding {
    let typed = |of_type: &str| match args.key.len() {
        1 => format!("a --key for each part, and `--field NAME={of_type}`"),
        _ => field_option(name, of_type),
    };
    let (problem, options) = match surprise {
        Surprise::SlashInGroup => ("has a `/`, at which the group ends", "--parts".to_owned()),
        Surprise::Numbers => (
            "has numbers that sort as text, so 10 comes before 9",
            typed("integer") + " for integers, and an index for fractions",
        ),
        Surprise::Dates => (
            "has dates that sort as text, and not by time",
            typed("time:dmy") + ", or `time:mdy` if the month comes first",
        ),
        Surprise::Times => ("has times with different precisions or offsets, which do not sort by time", typed("time")),
    };
    finding(format!("the key field `{}` {problem}", Blob::of_text(name).line()), format!("Use {options}"))
}

fn integers_as_text(name: &str) -> Finding {
    finding(
        format!(
            "the key field `{}` has only integers, but would be written as text, which `make_key` with a number does not find",
            Blob::of_text(name).line()
        ),
        format!("Use {} or {}", field_option(name, "integer"), field_option(name, "text")),
    )
}

fn field_option(name: &str, of_type: &str) -> String {
    format!("`--field {}`", Blob::of_text(&format!("{name}={of_type}")).shell_word())
}

fn finding(problem: String, remedy: String) -> Finding {
    Finding { problem, remedy, allowance: Some(Allowance::KeyOrder) }
}
