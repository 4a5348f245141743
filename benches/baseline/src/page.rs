//! Replaces a part of a Markdown page.

use std::fs;
use std::path::Path;

use anyhow::Context as _;

const BEGIN: &str = "<!-- begin of the measurements: `make bench` replaces them -->";
const END: &str = "<!-- end of the measurements -->";

/// Fails if the Markdown page has no place for the results. Call this before measuring, which takes minutes.
pub fn check(page: &Path) -> anyhow::Result<()> {
    replaced_in(page, "").map(drop)
}

pub fn write(page: &Path, measurements: &str) -> anyhow::Result<()> {
    let text = replaced_in(page, measurements)?;
    fs::write(page, text).with_context(|| format!("cannot write {}", page.display()))
}

fn replaced_in(page: &Path, measurements: &str) -> anyhow::Result<String> {
    let text = fs::read_to_string(page).with_context(|| format!("cannot read {}", page.display()))?;
    let replaced = replace(&text, measurements);
    replaced.with_context(|| format!("{} has no line `{BEGIN}` with a line `{END}` after it", page.display()))
}

fn replace(text: &str, measurements: &str) -> Option<String> {
    let (before, rest) = text.split_once(BEGIN)?;
    let (_, after) = rest.split_once(END)?;
    Some(format!("{before}{BEGIN}\n\n{}\n\n{END}{after}", measurements.trim_end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_text_between_the_markers_is_replaced() {
        let page = format!("# Title\n{BEGIN}\nold\n{END}\nMore\n");
        let expected = format!("# Title\n{BEGIN}\n\nnew\n\n{END}\nMore\n");
        assert_eq!(replace(&page, "new\n"), Some(expected.clone()));
        assert_eq!(replace(&expected, "new"), Some(expected));
        assert_eq!(replace("# Title", "new"), None);
    }

    #[test]
    fn the_documentation_has_a_place_for_measurements() {
        check(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/performance.md"))).unwrap();
    }
}
