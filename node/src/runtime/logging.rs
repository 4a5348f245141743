//! Logging to standard error, as text or JSON. Values are never logged, and keys only at debug level.
//!
//! A node that is cut off would repeat the same warnings several times a second, many of them in the libraries. So each
//! warning is written once, and then repeated with a count at growing intervals (`repeats.rs`).
//!
//! No request waits for the reader of the log: see `queue.rs`. For the same reason, nothing else in a running node may write
//! to standard error.

mod queue;
mod repeats;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::{self, Debug};
use std::io::{self, IsTerminal, Write as _};
use std::panic::PanicHookInfo;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::fmt::format::{self, FormatEvent, FormatFields, Writer};
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::fmt::{FmtContext, Subscriber as Logger};
use tracing_subscriber::registry::LookupSpan;

use crate::config::Log;
use crate::runtime::lock;
use crate::runtime::logging::queue::LineQueue;
use crate::runtime::logging::repeats::{Kind, Repeats};

/// How long a panic, or the end of the process, waits for a stalled reader of the log.
const FLUSH_LIMIT: Duration = Duration::from_secs(1);

/// All lines for standard error, once a logger is installed.
static QUEUE: LineQueue = LineQueue::new();
static HAS_WRITER: AtomicBool = AtomicBool::new(false);

/// Installs the process's logger. From then on, panics are reported through it too.
///
/// # Errors
/// If the filter cannot be understood, or a logger is installed already.
pub fn install(log: &Log) -> anyhow::Result<()> {
    let filter: EnvFilter = log.filter.parse()?;
    start_writer(log.json)?;
    std::panic::set_hook(Box::new(|panic| {
        QUEUE.push_urgent(describe_panic(panic).into_bytes());
        // Flush now, because the panic may end the process.
        flush();
    }));
    let builder = Logger::builder().with_env_filter(filter).with_writer(|| QueuedLine).log_internal_errors(false);
    let installed = if log.json {
        let json = format::json().flatten_event(true).with_current_span(false).with_span_list(true);
        builder
            .json()
            .event_format(WithoutRepeats::new(json, |count| format!(",\"left_out\":{count}}}"), "}"))
            .try_init()
    } else {
        let is_terminal = std::io::stderr().is_terminal();
        let lines = format::format().with_target(false).with_ansi(is_terminal);
        let fields = format::debug_fn(write_field).delimited(" ");
        let events = WithoutRepeats::new(lines, |count| format!(" left_out={count}"), "");
        builder.with_ansi(is_terminal).fmt_fields(fields).event_format(events).try_init()
    };
    installed.map_err(|error| anyhow::anyhow!(error))
}

/// Prints the error that ends the process, after all log lines.
pub fn print_error(error: &str) {
    let line = format!("{error}\n").into_bytes();
    if HAS_WRITER.load(Ordering::Relaxed) {
        QUEUE.push_urgent(line);
    } else {
        // Ignore a failed write: standard error may be a file on a full disk.
        drop(io::stderr().write_all(&line));
    }
}

/// Waits until all lines are written, but only briefly.
pub fn flush() {
    QUEUE.flush(FLUSH_LIMIT);
}

fn start_writer(is_json: bool) -> anyhow::Result<()> {
    anyhow::ensure!(!HAS_WRITER.load(Ordering::Relaxed), "a logger is installed already");
    let write = move || QUEUE.write_to(io::stderr(), |left_out| describe_gap(is_json, left_out));
    std::thread::Builder::new().name("log".to_owned()).spawn(write).context("cannot start a thread for it")?;
    HAS_WRITER.store(true, Ordering::Relaxed);
    Ok(())
}

/// One line of the log.
struct QueuedLine;

impl io::Write for QueuedLine {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        QUEUE.push(line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The line that marks a gap, with the number of dropped lines.
fn describe_gap(is_json: bool, left_out: u64) -> String {
    let mut time = String::new();
    // Ignore a formatting error, because the line is still useful without the time.
    let _ = SystemTime.format_time(&mut Writer::new(&mut time));
    let message = "lines of this log are missing here, because it was not read or stored fast enough";
    if is_json {
        let target = module_path!();
        format!(
            "{{\"timestamp\":\"{time}\",\"level\":\"WARN\",\"message\":\"{message}\",\"target\":\"{target}\",\
             \"left_out\":{left_out}}}\n"
        )
    } else {
        format!("{time}  WARN {message} left_out={left_out}\n")
    }
}

/// Formats a panic like the standard library's hook.
fn describe_panic(panic: &PanicHookInfo<'_>) -> String {
    let thread = std::thread::current();
    let backtrace = Backtrace::capture();
    let trace = match backtrace.status() {
        BacktraceStatus::Captured => format!("stack backtrace:\n{backtrace}"),
        _ => "note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace\n".to_owned(),
    };
    format!("\nthread '{}' {panic}\n{trace}", thread.name().unwrap_or("<unnamed>"))
}

/// A formatter that suppresses repeated warnings and errors, and counts them.
struct WithoutRepeats<F> {
    format: F,
    repeats: Mutex<Repeats>,
    /// Formats the number of suppressed lines. The result replaces `end`.
    count: fn(u64) -> String,
    /// The text with which a formatted line ends.
    end: &'static str,
}

impl<F> WithoutRepeats<F> {
    fn new(format: F, count: fn(u64) -> String, end: &'static str) -> WithoutRepeats<F> {
        WithoutRepeats { format, repeats: Mutex::default(), count, end }
    }
}

impl<S, N, F> FormatEvent<S, N> for WithoutRepeats<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        if *event.metadata().level() > Level::WARN {
            return self.format.format_event(context, writer, event);
        }
        let admitted = {
            let mut repeats = lock(&self.repeats);
            repeats.admit(Kind::of(event), Instant::now())
        };
        match admitted {
            None => Ok(()),
            Some(0) => self.format.format_event(context, writer, event),
            Some(left_out) => {
                let mut line = String::new();
                self.format.format_event(context, Writer::new(&mut line), event)?;
                let line = line.trim_end();
                writeln!(writer, "{}{}", line.strip_suffix(self.end).unwrap_or(line), (self.count)(left_out))
            }
        }
    }
}

/// Writes a field on one line, and an error without its backtrace.
fn write_field(writer: &mut Writer<'_>, field: &Field, value: &dyn Debug) -> fmt::Result {
    if field.name() != "message" {
        write!(writer, "{}=", field.name())?;
    }
    let text = format!("{value:?}");
    let text = text.split("Stack backtrace:").next().unwrap_or_default();
    for (number, line) in text.lines().map(str::trim).filter(|line| !line.is_empty()).enumerate() {
        write!(writer, "{}{line}", if number > 0 { " " } else { "" })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tracing_subscriber::fmt::MakeWriter;

    use super::*;

    #[derive(Clone, Default)]
    struct Written(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Written {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl<'a> MakeWriter<'a> for Written {
        type Writer = Written;

        fn make_writer(&'a self) -> Written {
            self.clone()
        }
    }

    /// The lines that are written while `log` runs.
    fn written_by(log: impl FnOnce()) -> Vec<String> {
        let written = Written::default();
        let lines = format::format().with_target(false).without_time().with_ansi(false);
        let events = WithoutRepeats::new(lines, |count| format!(" left_out={count}"), "");
        let fields = format::debug_fn(write_field).delimited(" ");
        let logger = Logger::builder().with_writer(written.clone()).fmt_fields(fields).event_format(events).finish();
        tracing::subscriber::with_default(logger, log);
        let written = String::from_utf8(written.0.lock().unwrap().clone()).unwrap();
        written.lines().map(str::to_owned).collect()
    }

    #[test]
    fn a_repeated_warning_of_many_lines_is_one_line_for_each_peer() {
        let written = written_by(|| {
            for round in 0..100 {
                for peer in ["10.0.0.1:7401", "10.0.0.2:7401"] {
                    let error = anyhow::anyhow!("os error {round}").context("cannot send");
                    tracing::warn!(?error, node_address = %peer, "no gossip");
                }
            }
            tracing::info!("done");
        });
        let line = |peer| format!(" WARN no gossip error=cannot send Caused by: os error 0 node_address={peer}");
        assert_eq!(written, [line("10.0.0.1:7401"), line("10.0.0.2:7401"), " INFO done".to_owned()]);
    }

    #[test]
    fn warnings_about_names_that_differ_only_in_a_digit_are_all_written() {
        let written = written_by(|| {
            for address in ["n1:7401", "n2:7401", "n1:7401"] {
                tracing::warn!(address, "a name does not resolve");
            }
        });
        assert_eq!(written.len(), 2, "{written:?}");
    }

    #[test]
    fn a_gap_is_a_line_like_others() {
        let text = describe_gap(false, 7);
        let (time, rest) = text.split_once(' ').unwrap();
        assert!(time.ends_with('Z') && rest.starts_with(" WARN ") && rest.ends_with(" left_out=7\n"), "{text}");
        let json = describe_gap(true, 7);
        assert!(json.starts_with("{\"timestamp\":\"2") && json.ends_with(",\"left_out\":7}\n"), "{json}");
    }
}
