//! A helper process that outlives the command that has started it. A file names the process for later commands.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, io, thread};

use rustix::process::Signal;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::control::SIGNAL_LIMIT;
use crate::error::{LocalError, failed, failed_to};
use crate::forker::on_forker;
use crate::launch::{Lifetime, detach};
use crate::log;
use crate::process::{Process, ProcessId};

pub(crate) struct Background {
    /// For messages, such as "the relay".
    pub name: &'static str,
    pub file: PathBuf,
}

impl Background {
    /// The process's errors go to the file `log` beside its own file.
    pub fn start(&self, mut command: Command, dir: &Path) -> Result<(), LocalError> {
        let path = self.file.with_file_name("log");
        let log = log::open(&path).map_err(failed_to("open", &path))?;
        command.current_dir(dir).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        detach(&mut command, Lifetime::Independent);
        let mut child = on_forker(move || command.spawn()).map_err(failed(format!("start {}", self.name)))?;
        let id = ProcessId::of(child.id()).map_err(failed(format!("look at {}", self.name)));
        let stored = id.and_then(|id| store(&self.file, &id));
        if stored.is_err() {
            // No later command could find the process.
            let _ = child.kill();
        }
        let _ = thread::Builder::new().name("reaper".to_owned()).spawn(move || child.wait());
        stored
    }

    /// Kills the process, if it runs.
    pub fn stop(&self) -> Result<(), LocalError> {
        let Some(process) = self.process()? else { return Ok(()) };
        let ended = process.signal(Signal::KILL).and_then(|()| process.wait_end(SIGNAL_LIMIT));
        let ended = ended.and_then(|has_ended| if has_ended { Ok(()) } else { Err(io::ErrorKind::TimedOut.into()) });
        ended.map_err(failed(format!("stop {} (pid {})", self.name, process.pid)))
    }

    pub fn process(&self) -> Result<Option<Process>, LocalError> {
        let Some(id) = load::<ProcessId>(&self.file)? else { return Ok(None) };
        id.open().map_err(failed(format!("look for {}", self.name)))
    }
}

pub(crate) fn load<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, LocalError> {
    let text = match fs::read_to_string(path) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        read => read.map_err(failed_to("read", path))?,
    };
    toml::from_str(&text).map(Some).map_err(io::Error::other).map_err(failed_to("parse", path))
}

pub(crate) fn store(path: &Path, value: &impl Serialize) -> Result<(), LocalError> {
    let text = toml::to_string(value).expect("strings, numbers and tables can be written as TOML");
    starling_security::replace_file(path, text.as_bytes()).map_err(failed_to("write", path))
}
