//! The scratch tree: a copy of the repository in which the chosen files have all mutants at once.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use crate::cargo::{self, Built, Program};
use crate::find::{Mutation, mutations};
use crate::rewrite::{Rewritten, rewrite};
use crate::switch::MAX_MUTANTS;

/// The file with the switch that tells the code which mutant is on.
const SWITCH: &str = "core/src/mutants.rs";
/// The file that declares the switch's module.
const LIBRARY: &str = "core/src/lib.rs";
/// The file that defines the deliberate faults.
const FAULTS: &str = "core/src/fault.rs";

pub struct Scratch {
    folder: PathBuf,
    target: PathBuf,
    sources: BTreeMap<String, String>,
    pub mutants: Vec<Mutant>,
    /// Numbers of mutants that do not compile.
    pub rejected: BTreeSet<usize>,
}

pub struct Mutant {
    pub file: String,
    /// Identifies the content of the file.
    pub version: u64,
    pub mutation: Mutation,
    /// The line of the change.
    pub text: String,
}

impl Scratch {
    /// Copies the repository in `root` to `folder`, and finds the mutants of the chosen files and directories.
    ///
    /// # Errors
    /// If a file cannot be read or written, or nothing was chosen.
    pub fn new(root: &Path, folder: PathBuf, target: PathBuf, chosen: &[String]) -> anyhow::Result<Scratch> {
        let mut scratch =
            Scratch { folder, target, sources: BTreeMap::new(), mutants: Vec::new(), rejected: BTreeSet::new() };
        for file in list(root, &["--cached"], chosen)? {
            if file.ends_with(".rs") && ![SWITCH, LIBRARY, FAULTS].contains(&file.as_str()) {
                scratch.add(root, file)?;
            }
        }
        scratch.copy(root)?;
        ensure!(!scratch.mutants.is_empty(), "nothing to change in {}", chosen.join(" "));
        ensure!(scratch.mutants.len() <= MAX_MUTANTS, "more than {MAX_MUTANTS} mutants: choose fewer files");
        Ok(scratch)
    }

    fn add(&mut self, root: &Path, file: String) -> anyhow::Result<()> {
        let source = fs::read_to_string(root.join(&file))?;
        let mut hasher = DefaultHasher::new();
        source.hash(&mut hasher);
        let version = hasher.finish();
        for mutation in mutations(&source).with_context(|| format!("cannot parse {file}"))? {
            let text = source.lines().nth(mutation.line - 1).unwrap_or_default().trim().to_owned();
            self.mutants.push(Mutant { file: file.clone(), version, mutation, text });
        }
        self.sources.insert(file, source);
        Ok(())
    }

    /// Copies all files that git does not ignore, except the chosen files. Removes copies of files that no longer
    /// exist.
    fn copy(&self, root: &Path) -> anyhow::Result<()> {
        fs::create_dir_all(&self.folder)?;
        let files = list(root, &["--cached", "--others", "--exclude-standard"], &[])?;
        let files: BTreeSet<String> = files.into_iter().filter(|file| root.join(file).is_file()).collect();
        for file in files.iter().filter(|file| !self.sources.contains_key(*file)) {
            let mut content = fs::read(root.join(file)).with_context(|| format!("cannot read {file}"))?;
            if file == LIBRARY {
                content.extend(b"\npub mod mutants;\nextern crate self as starling_core;\n");
            }
            write(&self.folder.join(file), &content)?;
            // Cargo executes the copy of `.cargo/rustc`.
            fs::set_permissions(self.folder.join(file), fs::metadata(root.join(file))?.permissions())?;
        }
        write(&self.folder.join(SWITCH), include_bytes!("switch.rs"))?;
        let mut old = list(&self.folder, &["--others"], &[])?;
        old.retain(|file| !files.contains(file) && file != SWITCH);
        old.iter().try_for_each(|file| fs::remove_file(self.folder.join(file)))?;
        Ok(())
    }

    /// Builds programs of the tree. Removes mutants that do not compile, and builds again until there are no errors.
    ///
    /// # Errors
    /// If cargo fails and no mutant is to blame.
    pub fn build(&mut self, arguments: &[&str]) -> anyhow::Result<Vec<Program>> {
        loop {
            let files = self.rewrite()?;
            let errors = match cargo::build(&self.folder, &self.target, arguments)? {
                Built::Programs(programs) => return Ok(programs),
                Built::Errors(errors) => errors,
            };
            let blamed: Vec<usize> = errors
                .iter()
                .flat_map(|error| files.iter().flat_map(|(file, rewritten)| rewritten.blame(&error.places_in(file))))
                .collect();
            let error = errors.first().map_or("cargo has failed", |error| &error.text);
            ensure!(!blamed.is_empty(), "the scratch tree does not compile, with or without mutants:\n{error}");
            self.rejected.extend(blamed);
            eprintln!("{} mutants do not compile and are left out", self.rejected.len());
        }
    }

    fn rewrite(&self) -> anyhow::Result<BTreeMap<String, Rewritten>> {
        let mut files = BTreeMap::new();
        for (file, source) in &self.sources {
            let mutants = self.mutants.iter().enumerate();
            let kept = mutants.filter(|(number, mutant)| mutant.file == *file && !self.rejected.contains(number));
            let rewritten =
                rewrite(source, &kept.map(|(number, mutant)| (number, &mutant.mutation)).collect::<Vec<_>>());
            write(&self.folder.join(file), rewritten.text.as_bytes())?;
            files.insert(file.clone(), rewritten);
        }
        Ok(files)
    }
}

/// Writes a file only if its content changes, because cargo compiles files with a new modification time again.
fn write(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    if fs::read(path).is_ok_and(|present| present == content) {
        return Ok(());
    }
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(path, content).with_context(|| format!("cannot write {}", path.display()))
}

fn list(folder: &Path, options: &[&str], below: &[String]) -> anyhow::Result<Vec<String>> {
    let mut git = Command::new("git");
    let output = git.current_dir(folder).args(["ls-files", "-z"]).args(options).arg("--").args(below).output()?;
    ensure!(output.status.success(), "git ls-files: {}", String::from_utf8_lossy(&output.stderr).trim());
    let names = String::from_utf8(output.stdout).context("a file's name is not UTF-8")?;
    Ok(names.split_terminator('\0').map(str::to_owned).collect())
}
