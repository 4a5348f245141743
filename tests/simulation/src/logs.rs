//! Copies the logs of the nodes into the transcript.

use std::fmt::Write as _;

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::kernel::host;
use crate::transcript::Transcript;

/// A subscriber that writes log events to the transcript. It ignores spans, because the transcript already names the
/// process.
pub struct Logs(pub Transcript);

impl Subscriber for Logs {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.0.is_printed() && *metadata.level() <= Level::INFO && metadata.target().starts_with("starling")
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut line = Line::default();
        event.record(&mut line);
        let level = event.metadata().level().as_str().to_lowercase();
        self.0.print(host::current_process, || format!("({level}) {}{}", line.message, line.fields));
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[derive(Default)]
struct Line {
    message: String,
    fields: String,
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        // Writing to a string cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            // Omit fields that are the same in all lines of a process. The transcript already names the process.
            "id" | "directory" | "build" | "listen" | "cluster" => Ok(()),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}
