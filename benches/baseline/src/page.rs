//! Replaces a section of a Markdown page. The main comparison has a section, and so does each scenario.

use std::fs;
use std::path::Path;

use anyhow::Context as _;

/// The section of the main comparison.
pub const COMPARISON: &str = "compare";

const END: &str = "<!-- end of the measurements -->";

/// Fails if the Markdown page has no place for the results. Call this before measuring, which takes minutes.
pub fn check(page: &Path, section: &str) -> anyhow::Result<()> {
    replaced_in(page, section, "").map(drop)
}

pub fn write(page: &Path, section: &str, measurements: &str) -> anyhow::Result<()> {
    let text = replaced_in(page, section, measurements)?;
    fs::write(page, text).with_context(|| format!("cannot write {}", page.display()))
}

fn replaced_in(page: &Path, section: &str, measurements: &str) -> anyhow::Result<String> {
    let text = fs::read_to_string(page).with_context(|| format!("cannot read {}", page.display()))?;
    let begin = format!("<!-- begin of the measurements of `{section}`: `--write` replaces them -->");
    let replaced = replace(&text, &begin, measurements);
    replaced.with_context(|| format!("{} has no line `{begin}` with a line `{END}` after it", page.display()))
}

fn replace(text: &str, begin: &str, measurements: &str) -> Option<String> {
    let (before, rest) = text.split_once(begin)?;
    let (_, after) = rest.split_once(END)?;
    Some(format!("{before}{begin}\n\n{}\n\n{END}{after}", measurements.trim_end()))
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;
    use crate::scenarios::Scenario;

    #[test]
    fn only_the_text_between_the_markers_of_one_section_is_replaced() {
        let page = format!("<a>\nkept\n{END}\n<b>\nold\n{END}\n<c>\nkept\n{END}\n");
        let expected = format!("<a>\nkept\n{END}\n<b>\n\nnew\n\n{END}\n<c>\nkept\n{END}\n");
        assert_eq!(replace(&page, "<b>", "new\n"), Some(expected.clone()));
        assert_eq!(replace(&expected, "<b>", "new"), Some(expected));
        assert_eq!(replace(&page, "<d>", "new"), None);
    }

    #[test]
    fn the_documentation_has_a_place_for_all_measurements() {
        let page = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/performance.md"));
        check(page, COMPARISON).unwrap();
        Scenario::value_variants().iter().for_each(|scenario| check(page, &scenario.name()).unwrap());
    }
}
