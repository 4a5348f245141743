//! The page with the full results. A scenario replaces only its own section and chart.

use std::path::Path;
use std::{fs, io};

use anyhow::Context as _;
use clap::ValueEnum as _;

use crate::chart::Chart;
use crate::scenarios::Scenario;

/// The results of a scenario. The text draws no conclusions, because the figures change with each run.
pub struct Section {
    /// Markdown, without a heading.
    pub text: String,
    pub chart: Option<Chart>,
}

impl Section {
    pub fn add_paragraph(&mut self, paragraph: &str) {
        self.text = format!("{}\n\n{paragraph}", self.text.trim_end());
    }

    /// Writes this section into the page at `path`, and its chart beside the page.
    pub fn write(&self, scenario: Scenario, path: &Path) -> anyhow::Result<()> {
        let page = match fs::read_to_string(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let name = format!("{}-{}.svg", path.file_stem().unwrap_or_default().to_string_lossy(), scenario.name());
        let (image, mut link) = (path.with_file_name(&name), String::new());
        if let Some(chart) = &self.chart {
            write_file(&image, &chart.svg)?;
            link = format!("\n![{}]({name})\n", chart.title);
        } else if image.exists() {
            fs::remove_file(&image).with_context(|| format!("cannot remove {}", image.display()))?;
        }
        let (before, after) = around_section(&page, scenario);
        write_file(path, &format!("{before}{}\n{}\n{link}{after}", heading(scenario), self.text.trim_end()))
    }
}

/// The text before and after a scenario's section. A new section goes before the sections of later scenarios.
fn around_section(page: &str, scenario: Scenario) -> (&str, &str) {
    if let Some((before, rest)) = page.split_once(&heading(scenario)) {
        return (before, &rest[rest.find("\n## ").unwrap_or(rest.len())..]);
    }
    let mut later = Scenario::value_variants().iter().filter(|other| **other > scenario);
    page.split_at(later.find_map(|other| page.find(&heading(*other))).unwrap_or(page.len()))
}

pub fn heading(scenario: Scenario) -> String {
    format!("\n## {}\n", scenario.heading())
}

pub fn write_file(path: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chart::timeline;

    #[test]
    fn a_scenario_replaces_only_its_own_section_and_chart() {
        let dir = tempfile::tempdir().unwrap();
        let (path, image) = (dir.path().join("page.md"), dir.path().join("page-ranges.svg"));
        fs::write(&path, "# Title\n").unwrap();
        let write = |scenario: Scenario, text: &str, chart: Option<Chart>| {
            Section { text: text.to_owned(), chart }.write(scenario, &path).unwrap();
            fs::read_to_string(&path).unwrap()
        };
        write(Scenario::Regions, "1", None);
        write(Scenario::Ranges, "2", Some(timeline("Puts", &[123.0])));
        let page = write(Scenario::Regions, "3", None);
        assert_eq!(page, "# Title\n\n## Ranges\n\n2\n\n![Puts](page-ranges.svg)\n\n## Regions\n\n3\n");
        assert!(image.exists());

        assert_eq!(write(Scenario::Ranges, "4", None), "# Title\n\n## Ranges\n\n4\n\n## Regions\n\n3\n");
        assert!(!image.exists());
    }
}
