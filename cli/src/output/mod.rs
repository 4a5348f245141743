//! Output: reports go to standard output, everything else to standard error.

pub mod explain;
pub mod failure;
mod page;
mod terminal;

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::{cell, slice};

use clap::ValueEnum;
use indicatif::ProgressBar;
use serde::Serialize;
use tokio::signal::unix::{Signal, SignalKind, signal};

pub use self::failure::{ErrorReport, FAILED, Failure, Intent, Kind, NOT_FOUND, UNDECIDED};
pub use self::page::{Cell, Page, Report, Table};
pub use self::terminal::{Terminal, Tone};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Format {
    // The variants have no doc comments, because clap would then print all help in its long form.
    #[default]
    Human,
    Json,
}

impl Format {
    /// Whether the arguments ask for JSON. This also works if clap cannot parse them.
    pub fn is_json_among(words: impl Iterator<Item = OsString>) -> bool {
        let words: Vec<String> = words.map(|word| word.to_string_lossy().into_owned()).collect();
        let joined = |word: &String| matches!(word.as_str(), "-ojson" | "-o=json" | "--output=json");
        let apart = |pair: &[String]| matches!(pair[0].as_str(), "-o" | "--output") && pair[1] == "json";
        words.iter().any(joined) || words.windows(2).any(apart)
    }
}

pub struct Out {
    format: Format,
    /// Standard error is closed: nothing more is written to it.
    is_stderr_closed: cell::Cell<bool>,
}

impl Out {
    pub fn new(format: Format) -> Out {
        Out { format, is_stderr_closed: cell::Cell::new(false) }
    }

    pub fn format(&self) -> Format {
        self.format
    }

    pub fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Whether a spinner or a progress bar can be drawn on standard error.
    pub fn shows_progress(&self) -> bool {
        !self.is_json() && io::stderr().is_terminal()
    }

    /// Whether a report can be drawn over the previous one.
    pub fn can_redraw(&self) -> bool {
        !self.is_json() && io::stdout().is_terminal()
    }

    /// Whether the user can be asked for confirmation.
    pub fn can_ask(&self) -> bool {
        !self.is_json() && io::stdin().is_terminal()
    }

    pub fn print(&self, report: &(impl Report + Serialize)) -> Result<(), Failure> {
        self.print_all(slice::from_ref(report))
    }

    /// Prints the reports with one write and one flush. In JSON, each report is one line.
    pub fn print_all(&self, reports: &[impl Report + Serialize]) -> Result<(), Failure> {
        let terminal = Terminal::of(&io::stdout());
        let texts = reports.iter().map(|report| match self.format {
            Format::Human => report.human(terminal),
            Format::Json => json_line(report) + "\n",
        });
        self.raw(texts.collect::<String>().as_bytes())
    }

    /// Prints a part of a result for people. The part has no JSON form of its own.
    pub fn show(&self, report: &impl Report) -> Result<(), Failure> {
        self.raw(report.human(Terminal::of(&io::stdout())).as_bytes())
    }

    /// On a terminal: prints a report over the last one.
    pub fn redraw(&self, last: Option<&impl Report>, report: &impl Report) -> Result<(), Failure> {
        let terminal = Terminal::of(&io::stdout());
        let erasure = last.map(|last| erasure(last, terminal)).unwrap_or_default();
        self.raw(format!("{erasure}{}", report.human(terminal)).as_bytes())
    }

    /// On a terminal: removes the report that was printed last.
    pub fn erase(&self, report: &impl Report) -> Result<(), Failure> {
        self.raw(erasure(report, Terminal::of(&io::stdout())).as_bytes())
    }

    pub fn raw(&self, bytes: &[u8]) -> Result<(), Failure> {
        let mut stdout = io::stdout().lock();
        stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(|error| Failure::output(&error))
    }

    /// Prints a remark to standard error, unless the output is JSON.
    pub fn note(&self, text: impl AsRef<str>) {
        self.tell(|page| page.prose(text));
    }

    /// Prints a report to standard error, unless the output is JSON.
    pub fn note_report(&self, report: &impl Report) {
        self.tell(|page| report.show(page));
    }

    /// A remark that people should read before they go on.
    pub fn warn(&self, text: impl AsRef<str>) {
        self.tell(|page| page.labelled("note:", Tone::Warn, text));
    }

    pub fn fail(&self, failure: &Failure) {
        let report = ErrorReport { error: failure };
        match (failure.kind, self.format) {
            (Kind::ReaderGone, _) => {}
            (Kind::Declined, _) => self.note(&failure.message),
            (_, Format::Human) => self.tell(|page| report.show(page)),
            (_, Format::Json) => self.write_stderr(&format!("{}\n", json_line(&report))),
        }
    }

    /// Prints the failure, and returns its exit code.
    pub fn exit_with(&self, failure: &Failure) -> ExitCode {
        self.fail(failure);
        failure.exit()
    }

    /// A spinner, which is hidden unless standard error is a terminal.
    pub fn spinner(&self) -> ProgressBar {
        if self.shows_progress() { ProgressBar::new_spinner() } else { ProgressBar::hidden() }
    }

    /// Asks for confirmation on a terminal. Any answer other than yes fails with the message `otherwise`.
    pub fn confirm(&self, question: &str, otherwise: &str) -> Result<(), Failure> {
        match self.ask(&format!("{question} [y/N]"))?.as_str() {
            "y" | "Y" | "yes" => Ok(()),
            _ => Err(Failure::new(Kind::Declined, otherwise)),
        }
    }

    /// Asks on a terminal; returns the line that is typed.
    pub fn ask(&self, question: &str) -> Result<String, Failure> {
        let mut answer = String::new();
        let asked = write!(io::stderr(), "{question} ");
        let read = asked.and_then(|()| io::stdin().read_line(&mut answer));
        read.map_err(|error| Failure::io("ask", &error))?;
        Ok(answer.trim().to_owned())
    }

    fn tell(&self, write: impl FnOnce(&mut Page)) {
        if self.format == Format::Human {
            let mut page = Page::new(Terminal::of(&io::stderr()));
            write(&mut page);
            self.write_stderr(&page.into_text());
        }
    }

    fn write_stderr(&self, text: &str) {
        if !self.is_stderr_closed.get() && write!(io::stderr().lock(), "{text}").is_err() {
            self.is_stderr_closed.set(true);
        }
    }
}

/// From now on, ctrl-C does not end the process, but is delivered to the returned stream.
pub fn listen_for_ctrl_c() -> Result<Signal, Failure> {
    signal(SignalKind::interrupt()).map_err(|error| Failure::io("listen for ctrl-C", &error))
}

/// Moves the cursor up to the first line of a report, and clears everything below.
fn erasure(report: &impl Report, terminal: Terminal) -> String {
    format!("\x1b[{}F\x1b[J", report.human(terminal).lines().count())
}

/// The beginning of a text that may be long, such as a key.
pub fn shortened(text: &str) -> String {
    const MOST: usize = 60;
    if text.chars().count() <= MOST { text.to_owned() } else { text.chars().take(MOST).chain(['…']).collect() }
}

pub fn json_line(report: &impl Serialize) -> String {
    serde_json::to_string(report).expect("reports are made of strings, numbers and lists, which JSON has")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_recognised_in_a_command_line_that_cannot_be_parsed() {
        let asks = |words: &[&str]| Format::is_json_among(words.iter().map(OsString::from));
        assert!(asks(&["gte", "-o", "json"]) && asks(&["--output=json"]) && asks(&["-ojson", "x"]));
        assert!(!asks(&["get", "-o"]) && !asks(&["put", "b", "k", "json"]));
    }
}
