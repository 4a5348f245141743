//! `starling backup` and `starling restore`, with a directory as the target. `tests/interop/test_backup.py` uses S3.

mod claims;
mod data_types;
mod encryption;
mod fast_clock;
mod faults;
mod follower;
mod golden;
mod interruptions;
mod long_scans;
mod marks;
mod operator;
mod points;
mod repeated;
mod restores;
mod saved_values;
mod sibling_mode;
mod targets;
mod whole;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use age::pq::Identity;
use age::secrecy::ExposeSecret as _;
use futures::TryStreamExt as _;
use serde_json::Value;
use starling_client::scan::Entry;
use starling_client::{Bucket, Client};
use starling_core::layout::BucketRules;
use starling_core::name::BucketName;
use starling_core::object::SiblingMode;
use starling_tests::{Cluster, PATIENT_NODES, Starling, eventually, level, list, text};

/// The CLI with one target.
struct Target<'a> {
    starling: &'a Starling,
    path: String,
}

impl<'a> Target<'a> {
    /// A directory in the CLI's home, which does not exist yet.
    fn new(starling: &'a Starling, name: &str) -> Target<'a> {
        Target { starling, path: path_in(starling, name) }
    }

    fn create(&self, flags: &[&str]) -> Value {
        self.starling.json(0, &self.backup_args("create", flags))
    }

    fn restore(&self, flags: &[&str]) -> Value {
        self.starling.json(0, &self.restore_args(flags))
    }

    /// The message of a restore that has to fail.
    fn refusal(&self, flags: &[&str]) -> String {
        text(&self.starling.error(1, &self.restore_args(flags))["message"]).to_owned()
    }

    /// The generations that `list`, `verify` or `prune` reports.
    fn generations(&self, code: i32, command: &str, flags: &[&str]) -> Vec<Value> {
        list(&self.starling.json(code, &self.backup_args(command, flags))["generations"]).to_vec()
    }

    fn backup_args<'b>(&'b self, command: &'b str, flags: &[&'b str]) -> Vec<&'b str> {
        [&["backup", command, self.path.as_str()][..], flags].concat()
    }

    fn restore_args<'b>(&'b self, flags: &[&'b str]) -> Vec<&'b str> {
        [&["restore", self.path.as_str(), "-y"][..], flags].concat()
    }

    /// All files, ascending by name.
    fn files(&self) -> Vec<PathBuf> {
        files_in(Path::new(&self.path))
    }
}

async fn single_node() -> (Cluster, Starling, Client) {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let (starling, client) = (Starling::of(&cluster), cluster.patient_client().await);
    (cluster, starling, client)
}

/// Rules in which the bucket `sessions` has last-write-wins.
fn sessions_with_last_write_wins() -> BTreeMap<BucketName, BucketRules> {
    BTreeMap::from([("sessions".parse().unwrap(), BucketRules { replicas: None, mode: SiblingMode::LastWriteWins })])
}

async fn mode_of(cluster: &Cluster, bucket: &str) -> SiblingMode {
    cluster.client().await.layout().rules(&bucket.parse().unwrap()).mode
}

fn setting_of(starling: &Starling, bucket: &str, name: &str) -> Value {
    let shown = starling.json(0, &["bucket", "show", bucket]);
    let setting = list(&shown["settings"]).iter().find(|setting| setting["setting"] == name);
    setting.map_or(Value::Null, |setting| setting["value"].clone())
}

/// Replaces all values of a key.
async fn set(bucket: &Bucket, key: &'static str, value: &'static str) {
    let context = bucket.get(key).r(level("all")).await.unwrap().context();
    bucket.put(key, value).context(context).w(level("all")).await.unwrap();
}

/// One line for each sibling, sorted: `KEY=VALUE`, the metadata, and `expires` if the value has a TTL.
async fn contents(client: &Client, bucket: &str) -> Vec<String> {
    let entries: Vec<Entry> = client.bucket(bucket).unwrap().scan().values().ordered(None).try_concat().await.unwrap();
    let mut lines = Vec::new();
    for entry in &entries {
        for sibling in entry.siblings() {
            let mut words = vec![format!("{}={}", entry.key().escape_ascii(), sibling.value.escape_ascii())];
            words.extend(sibling.metadata.fields().map(|(name, value)| format!("{name}:{value}")));
            words.extend(sibling.expires.map(|_| "expires".to_owned()));
            lines.push(words.join(" "));
        }
    }
    lines.sort();
    lines
}

/// Runs a command whose words have no spaces.
fn run(starling: &Starling, line: &str) -> Value {
    starling.json(0, &Vec::from_iter(line.split(' ')))
}

/// The counts of a restore that are not zero, such as `1 created, 2 kept`.
fn counts(report: &Value) -> String {
    let names = ["created", "changed", "deleted", "unchanged", "kept", "expired"];
    let counts = names.into_iter().filter(|name| report[*name] != 0).map(|name| format!("{} {name}", report[name]));
    counts.collect::<Vec<_>>().join(", ")
}

/// Writes a new private key to a file. Returns the file and the public key.
fn new_identity(starling: &Starling, name: &str) -> (String, String) {
    let identity = Identity::generate();
    let file = starling.file(name, &format!("{}\n", identity.to_string().expose_secret()));
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    (file, identity.to_public().to_string())
}

async fn wait_for_checkpoint(file: &str, is_far_enough: fn(&Value) -> bool) -> Value {
    eventually("the command saves its progress", || async move {
        let saved: Value = serde_json::from_slice(&fs::read(file).map_err(|error| error.to_string())?).unwrap();
        if is_far_enough(&saved) { Ok(saved) } else { Err(saved.to_string()) }
    })
    .await
}

fn path_in(starling: &Starling, name: &str) -> String {
    starling.home().join(name).into_os_string().into_string().unwrap()
}

fn files_in(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<PathBuf> =
        paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect();
    files.sort();
    files
}
