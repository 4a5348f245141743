//! Runs cargo in the scratch tree, and reads its messages
//! (<https://doc.rust-lang.org/cargo/reference/external-tools.html#json-messages>).

use std::io::{BufRead as _, BufReader};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context as _;
use serde_json::Value;

pub enum Built {
    Programs(Vec<Program>),
    /// The compiler errors. The list can be empty, if cargo itself has failed.
    Errors(Vec<CompileError>),
}

pub struct Program {
    pub path: PathBuf,
    /// The directory of the program's package, in which cargo runs tests.
    pub folder: PathBuf,
    pub name: String,
    /// False for the ordinary binaries that cargo builds for integration tests to start.
    pub is_test: bool,
}

pub struct CompileError {
    pub text: String,
    /// The source locations of the error, as files and byte ranges.
    places: Vec<(String, Range<usize>)>,
}

impl CompileError {
    pub fn places_in(&self, file: &str) -> Vec<Range<usize>> {
        self.places.iter().filter(|(name, _)| name == file).map(|(_, place)| place.clone()).collect()
    }
}

/// # Errors
/// If cargo cannot be started or understood.
pub fn build(folder: &Path, target: &Path, arguments: &[&str]) -> anyhow::Result<Built> {
    let mut cargo = Command::new("timeout")
        .args(["--signal=KILL", "3h", "cargo"])
        .args(arguments)
        .args(["--message-format=json", "--target-dir"])
        .arg(target)
        .current_dir(folder)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot start cargo")?;
    let (mut programs, mut errors) = (Vec::new(), Vec::new());
    for line in BufReader::new(cargo.stdout.take().context("cargo has no output")?).lines() {
        let message: Value = serde_json::from_str(&line?).context("cargo did not print JSON")?;
        programs.extend(program(&message));
        errors.extend(compile_error(&message["message"]));
    }
    Ok(if cargo.wait()?.success() { Built::Programs(programs) } else { Built::Errors(errors) })
}

fn program(message: &Value) -> Option<Program> {
    let path = message["executable"].as_str()?.into();
    let folder = Path::new(message["manifest_path"].as_str()?).parent()?.to_owned();
    let (name, is_test) = (message["target"]["name"].as_str()?.to_owned(), message["profile"]["test"].as_bool()?);
    Some(Program { path, folder, name, is_test })
}

fn compile_error(message: &Value) -> Option<CompileError> {
    let byte = |of: &Value| usize::try_from(of.as_u64()?).ok();
    let place = |span: &Value| {
        Some((span["file_name"].as_str()?.to_owned(), byte(&span["byte_start"])?..byte(&span["byte_end"])?))
    };
    (message["level"] == "error").then(|| CompileError {
        text: message["rendered"].as_str().unwrap_or_default().to_owned(),
        places: message["spans"].as_array().into_iter().flatten().filter_map(place).collect(),
    })
}
