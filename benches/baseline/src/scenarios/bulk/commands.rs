//! Runs `starling import`, `export`, `keys`, `backup create` and `restore`, and checks what they have done.

use std::env;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::future::try_join_all;

use super::records::{self, Records};
use super::step::{Meter, Step};
use super::{QUIET, STEP_LIMIT};
use crate::process::Process;
use crate::systems::{BUCKET, NODES, StarlingCluster, System as _};
use crate::usage::wait_until_idle;

/// How long hinted handoff and anti-entropy may take to complete the copies of an import.
pub const REPAIR_LIMIT: Duration = Duration::from_secs(600);

pub struct Commands<'a> {
    pub cluster: &'a StarlingCluster,
    pub records: &'a Records,
    /// The directory for the files of the CLI.
    pub data: &'a Path,
}

impl Commands<'_> {
    pub async fn import(&self) -> anyhow::Result<Step> {
        self.run("import", Some(&self.records.path), Stdio::null()).await
    }

    pub async fn restore(&self, target: &Path) -> anyhow::Result<Step> {
        let mut command = self.cli()?;
        command.arg("restore").arg(target);
        self.time("restore", command, Stdio::null()).await
    }

    pub async fn backup(&self, target: &Path) -> anyhow::Result<Step> {
        let mut command = self.cli()?;
        command.args(["backup", "create"]).arg(target);
        self.time("full backup", command, Stdio::null()).await
    }

    pub async fn export(&self) -> anyhow::Result<Step> {
        let file = self.data.join("export.jsonl");
        let step = self.run("export", Some(&file), Stdio::null()).await?;
        self.records.check_export(records::read(&file)?)?;
        fs::remove_file(file)?;
        Ok(step)
    }

    pub async fn keys(&self) -> anyhow::Result<Step> {
        let file = self.data.join("keys.txt");
        let step = self.run("keys", None, File::create(&file)?.into()).await?;
        self.records.check_listing(records::read(&file)?)?;
        fs::remove_file(file)?;
        Ok(step)
    }

    /// Waits until the nodes are idle and each of them has all records.
    pub async fn until_idle(&self) -> anyhow::Result<Step> {
        let meter = Meter::of_nodes(self.cluster.pids())?;
        let (copies, mut deadline) = (self.records.count * NODES as u64, None);
        loop {
            wait_until_idle(&self.cluster.pids(), QUIET).await?;
            let compaction = meter.stop("until idle", self.records.count)?;
            let stored = try_join_all((1..=NODES).map(|node| self.cluster.count_records(node))).await?;
            if stored.iter().all(|stored| *stored == self.records.count) {
                return Ok(compaction);
            }
            let shortfall = format!("the nodes hold {stored:?} records, and should hold {copies}");
            ensure!(Instant::now() < *deadline.get_or_insert(Instant::now() + REPAIR_LIMIT), shortfall);
            eprintln!("{shortfall}; waiting for the repair");
        }
    }

    /// Runs the command `name` on the bucket.
    async fn run(&self, name: &'static str, file: Option<&Path>, output: Stdio) -> anyhow::Result<Step> {
        let mut command = self.cli()?;
        command.args([name, BUCKET]).args(file);
        self.time(name, command, output).await
    }

    /// The `starling` beside this binary.
    fn cli(&self) -> anyhow::Result<Command> {
        let mut command = Command::new(env::current_exe()?.with_file_name("starling"));
        // The user's configuration, credentials and record of interrupted imports must play no part.
        command.env_clear().env("HOME", self.data);
        Ok(command)
    }

    async fn time(&self, name: &'static str, mut command: Command, output: Stdio) -> anyhow::Result<Step> {
        command.args(self.cluster.addresses.iter().flat_map(|address| ["--node", address]));
        let meter = Meter::of_nodes(self.cluster.pids())?;
        Process::run(&mut command, output, STEP_LIMIT).await?;
        meter.stop(name, self.records.count)
    }
}
