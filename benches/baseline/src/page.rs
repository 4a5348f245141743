//! The performance page. It is always written as a whole, so it never has a figure or a chart of an earlier run.

use std::collections::BTreeMap;
use std::path::Path;
use std::{env, fs};

use anyhow::Context as _;
use clap::ValueEnum as _;

use crate::args::LoadArgs;
use crate::chart::Chart;
use crate::machine;
use crate::report::grouped;
use crate::scenarios::Scenario;
use crate::systems::{CACHE_BYTES, NODES};

#[derive(Default)]
pub struct Page {
    introduction: String,
    pub sections: BTreeMap<Scenario, Section>,
}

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
}

impl Page {
    /// A page without results, which names the build, the machine and the command of this process.
    pub fn new(load: &LoadArgs) -> anyhow::Result<Page> {
        let arguments: Vec<String> = env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
        let introduction = format!(
            include_str!("introduction.txt"),
            machine = machine::describe()?,
            arguments = arguments.join(" "),
            nodes = NODES,
            cache = CACHE_BYTES >> 20,
            keys = grouped(load.keys),
            bytes = grouped(load.value_size.into()),
            rounds = load.rounds,
            duration = load.duration.as_secs_f64(),
        );
        Ok(Page { introduction, sections: BTreeMap::new() })
    }

    pub fn introduction(&self) -> &str {
        &self.introduction
    }

    /// Writes the page, and its charts beside it. A scenario without results keeps its heading, because other pages
    /// link to it.
    pub fn write(&self, path: &Path) -> anyhow::Result<()> {
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        let mut text = self.introduction.clone();
        for scenario in Scenario::value_variants() {
            let section = self.sections.get(scenario);
            let results = section.map_or("This run did not measure this scenario.", |section| section.text.trim_end());
            text += &format!("\n## {}\n\n{results}\n", scenario.heading());

            let name = format!("{stem}-{}.svg", scenario.name());
            let image = path.with_file_name(&name);
            if let Some(chart) = section.and_then(|section| section.chart.as_ref()) {
                write_file(&image, &chart.svg)?;
                text += &format!("\n![{}]({name})\n", chart.title);
            } else if image.exists() {
                fs::remove_file(&image).with_context(|| format!("cannot remove {}", image.display()))?;
            }
        }
        write_file(path, &text)
    }
}

fn write_file(path: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chart::timeline;

    #[test]
    fn a_page_keeps_no_figure_and_no_chart_of_an_earlier_run() {
        let dir = tempfile::tempdir().unwrap();
        let (path, image) = (dir.path().join("page.md"), dir.path().join("page-steady.svg"));
        let mut earlier = Page::default();
        let section = Section { text: "123 puts".to_owned(), chart: Some(timeline("Puts", &[123.0])) };
        earlier.sections.insert(Scenario::Steady, section);
        earlier.write(&path).unwrap();
        assert!(fs::read_to_string(&path).unwrap().contains("123 puts\n\n![Puts](page-steady.svg)\n"));
        assert!(image.exists());

        Page::default().write(&path).unwrap();
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains("## Sustained writes\n\nThis run did not measure") && !text.contains("123"), "{text}");
        assert!(!image.exists());
    }
}
