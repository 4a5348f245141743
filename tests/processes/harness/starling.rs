//! Runs the CLI.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::{env, fs};

use serde_json::Value;
use starling_proto::build_id;
use tempfile::TempDir;

use crate::{BUILD_FIRST, Cluster, blocking};

/// The CLI, configured for one cluster. It ignores the settings of this machine.
pub struct Starling {
    program: PathBuf,
    nodes: String,
    /// If set, the CLI logs in as root with the certificates in this directory.
    certs: Option<PathBuf>,
    /// The CLI's home directory. It is inside the cluster's directory, so that it is kept when the test fails.
    home: PathBuf,
    _own_home: Option<TempDir>,
}

/// The result of a command.
pub struct CommandOutput {
    pub code: Option<i32>,
    pub stdout: Vec<u8>,
    pub stderr: String,
}

/// A command that runs beside the test. Dropping this kills the process with SIGKILL.
pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

impl Starling {
    pub fn of(cluster: &Cluster) -> Starling {
        Starling::with_nodes(cluster, cluster.addresses().join(","))
    }

    /// Like [`Starling::of`], with the address of one node only.
    pub fn of_node(cluster: &Cluster, index: usize) -> Starling {
        Starling::with_nodes(cluster, cluster.address(index).to_owned())
    }

    /// A CLI without a cluster, for commands that start their own.
    pub fn without_cluster() -> Starling {
        let home = tempfile::tempdir().unwrap();
        Starling::in_home(home.path().to_owned(), String::new(), Some(home))
    }

    fn with_nodes(cluster: &Cluster, nodes: String) -> Starling {
        let home = cluster.dir().join("home");
        fs::create_dir_all(&home).unwrap();
        let certs = cluster.own_tls().map(|_| cluster.certs().path().to_owned());
        Starling { certs, ..Starling::in_home(home, nodes, None) }
    }

    /// The same CLI, without the certificates of a secure cluster.
    pub fn without_login(self) -> Starling {
        Starling { certs: None, ..self }
    }

    /// The CLI of another release, with the same nodes and home directory.
    pub fn with_program(self, program: PathBuf) -> Starling {
        Starling { program, ..self }
    }

    fn in_home(home: PathBuf, nodes: String, own_home: Option<TempDir>) -> Starling {
        let starling = Starling { program: program("starling"), nodes, certs: None, home, _own_home: own_home };
        let version = starling.run(&["--version"]).text().trim().to_owned();
        assert!(
            version.contains(build_id()),
            "`starling` is not of this test's build ({}), but {version}: {BUILD_FIRST}",
            build_id()
        );
        starling
    }

    pub fn home(&self) -> &Path {
        &self.home
    }

    /// Writes a file into the home directory, and returns its path.
    pub fn file(&self, name: &str, text: &str) -> String {
        let path = self.home.join(name);
        fs::write(&path, text).unwrap();
        path.into_os_string().into_string().unwrap()
    }

    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        for (name, _) in env::vars_os() {
            if name.to_string_lossy().starts_with("STARLING_") || name.to_string_lossy().starts_with("XDG_") {
                command.env_remove(name);
            }
        }
        command.env("HOME", &self.home);
        if !self.nodes.is_empty() {
            command.env("STARLING_NODES", &self.nodes);
        }
        if let Some(certs) = &self.certs {
            command.env("STARLING_CERTS_DIR", certs);
        }
        command.args(args).stdin(Stdio::null());
        command
    }

    /// The contents of the progress files of imports that are running or were killed.
    pub fn import_progress(&self) -> Vec<String> {
        let files = fs::read_dir(self.home.join(".cache/starling/import")).into_iter().flatten().flatten();
        let files = files.map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|end| end == "toml"));
        // Skip files that have vanished, because an import deletes its file when it ends.
        files.filter_map(|path| fs::read_to_string(path).ok()).collect()
    }

    pub fn run(&self, args: &[&str]) -> CommandOutput {
        let output = blocking(|| self.command(args).output().unwrap());
        let stderr = String::from_utf8(output.stderr).unwrap();
        CommandOutput { code: output.status.code(), stdout: output.stdout, stderr }
    }

    /// Runs a command with `-o json`, expects the exit code `code`, and returns the output.
    pub fn json(&self, code: i32, args: &[&str]) -> Value {
        let result = self.run(&[args, &["-o", "json"]].concat());
        assert_eq!(result.code, Some(code), "{args:?}: {}", result.stderr);
        result.json()
    }

    /// Runs a command with `-o json`, expects the exit code `code` and no output, and returns the error.
    pub fn error(&self, code: i32, args: &[&str]) -> Value {
        let result = self.run(&[args, &["-o", "json"]].concat());
        assert_eq!((result.code, result.text().as_str()), (Some(code), ""), "{args:?}: {}", result.stderr);
        one_line(&result.stderr)["error"].clone()
    }
}

impl CommandOutput {
    pub fn text(&self) -> String {
        String::from_utf8(self.stdout.clone()).unwrap()
    }

    pub fn json(&self) -> Value {
        one_line(&self.text())
    }
}

fn one_line(text: &str) -> Value {
    assert_eq!(text.lines().count(), 1, "expected one line of JSON, got {text}");
    serde_json::from_str(text).unwrap()
}

/// A JSON value as a list.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap_or_else(|| panic!("not a list: {value}"))
}

/// A JSON value as a string.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}"))
}

/// The path of a binary of this workspace. Cargo builds it into `target/debug`, and the test into
/// `target/debug/build/PACKAGE/HASH/out`.
pub fn program(name: &str) -> PathBuf {
    let test = env::current_exe().unwrap();
    let found = test.ancestors().nth(5).map(|folder| folder.join(name)).filter(|path| path.is_file());
    found.unwrap_or_else(|| panic!("`{name}` was not built: {BUILD_FIRST}"))
}
