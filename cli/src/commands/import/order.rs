//! Warns of keys that the ranges of an ordered bucket will not group or sort as people expect.

use starling_admin::blob::Blob;
use starling_admin::units::plural;
use starling_import::{Surprise, Surprises};

use crate::commands::import::ImportArgs;
use crate::output::Out;

pub fn warn_about_order(surprises: &Surprises, args: &ImportArgs, out: &Out) {
    let properties = args.bucket.name().properties();
    if !properties.has_ranges() || properties.holds_items() {
        return;
    }
    if surprises.without_group > 0 {
        out.warn(format!(
            "found {} without a `/` in the key. Such a key has no group, so no range finds it. For CSV and JSON, name the \
             group and the sort key, as in `--key device --key time`",
            plural(surprises.without_group, "record")
        ));
    }
    for position in surprises.integers_as_text().filter(|at| args.has_parts() && !surprises.of_fields.contains_key(at))
    {
        let name = &args.key[position];
        if args.types.iter().all(|field| field.name.to_lowercase() != name.to_lowercase()) {
            out.warn(format!(
                "the key field `{}` has only integers, but is written as text, so `make_key` with a number does not find \
                 these keys. If that matters, import into an empty bucket with `--field {}`",
                Blob::of_text(name).line(),
                Blob::of_text(&format!("{name}=integer")).shell_word()
            ));
        }
    }
    for (position, surprise) in &surprises.of_fields {
        let name = Blob::of_text(&args.key[*position]).line();
        let typed = |of_type: &str| match args.key.len() {
            1 => format!("a --key for each part, and `--field NAME={of_type}`"),
            _ => format!("`--field {}`", Blob::of_text(&format!("{name}={of_type}")).shell_word()),
        };
        let (problem, options) = match surprise {
            Surprise::SlashInGroup => ("has a `/`, at which the group ends", "--parts".to_owned()),
            Surprise::Numbers => (
                "has numbers that sort as text, so 10 comes before 9",
                typed("integer") + ". Keys cannot sort fractions: use a smaller unit, or an index",
            ),
            Surprise::Dates => {
                ("has dates that sort as text, and not by time", typed("time:%d/%m/%Y") + " or your own format")
            }
            Surprise::Times => {
                ("has times with different precisions or offsets, which do not sort by time", typed("time"))
            }
        };
        out.warn(format!(
            "the key field `{name}` {problem}. If that matters, import into an empty bucket with {options}"
        ));
    }
}
