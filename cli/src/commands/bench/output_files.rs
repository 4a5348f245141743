//! The files of `--histogram` and `--chart`.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use starling_load::{Measured, latency_chart, write_histogram_log};

use crate::output::{Failure, Kind};

pub struct OutputFiles {
    histogram: Option<OutputFile>,
    chart: Option<OutputFile>,
}

struct OutputFile {
    path: PathBuf,
    file: BufWriter<File>,
    /// The file was created for this run, and has no result yet.
    is_placeholder: bool,
}

impl OutputFiles {
    /// Opens the files before the measurement, so that a path that cannot be written fails early. Their content is
    /// replaced after the measurement.
    pub fn create(histogram: Option<&Path>, chart: Option<&Path>) -> Result<OutputFiles, Failure> {
        let create = |path: Option<&Path>| path.map(OutputFile::create).transpose();
        Ok(OutputFiles { histogram: create(histogram)?, chart: create(chart)? })
    }

    /// `started` is when the measurement began. If no latency was measured, the files keep their old content.
    pub fn write(self, measured: &Measured<Kind>, started: SystemTime, title: &str) -> Result<(), Failure> {
        if measured.operations.values().all(|operation| operation.micros.is_empty()) {
            return Ok(());
        }
        if let Some(histogram) = self.histogram {
            histogram.write(|file| write_histogram_log(measured, started, file))?;
        }
        if let Some(chart) = self.chart {
            chart.write(|file| file.write_all(latency_chart(measured, title).as_bytes()))?;
        }
        Ok(())
    }
}

impl OutputFile {
    fn create(path: &Path) -> Result<OutputFile, Failure> {
        let is_placeholder = fs::symlink_metadata(path).is_err();
        let opened = File::options().create(true).write(true).truncate(false).open(path);
        let file = opened.map_err(|error| cannot_write(path, &error))?;
        Ok(OutputFile { path: path.to_owned(), file: BufWriter::new(file), is_placeholder })
    }

    fn write(mut self, write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>) -> Result<(), Failure> {
        let written = self.replace(write);
        self.is_placeholder &= written.is_err();
        written.map_err(|error| cannot_write(&self.path, &error))
    }

    fn replace(&mut self, write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>) -> io::Result<()> {
        // A pipe or a terminal has no length.
        if self.file.get_ref().metadata()?.is_file() {
            self.file.get_ref().set_len(0)?;
        }
        write(&mut self.file)?;
        self.file.flush()
    }
}

impl Drop for OutputFile {
    fn drop(&mut self) {
        if self.is_placeholder {
            drop(fs::remove_file(&self.path));
        }
    }
}

fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    Failure::io(format_args!("write {}", path.display()), error)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_run_without_latencies_leaves_an_earlier_chart_alone() {
        let folder = tempfile::tempdir().unwrap();
        let chart = folder.path().join("chart.svg");
        std::fs::write(&chart, "earlier").unwrap();
        let nothing =
            Measured { elapsed: Duration::ZERO, operations: BTreeMap::new(), errors: BTreeMap::new(), unstarted: 0 };
        OutputFiles::create(None, Some(&chart)).unwrap().write(&nothing, SystemTime::now(), "put").unwrap();
        assert_eq!(std::fs::read_to_string(&chart).unwrap(), "earlier");
    }
}
