//! A cluster with its CLI and its client: reads the keys, and carries out changes and restores.

use std::error::Error;
use std::fs::{self, File};
use std::path::PathBuf;
use std::time::Duration;

use futures::future::{join_all, ready};
use starling_admin::units::{moment, wall_time};
use starling_client::{BucketType, Client, Metadata};
use starling_core::ids::RequestId;
use starling_core::wall::WallTime;
use starling_proto::data::PutRequest;
use starling_tests::{Cluster, CommandOutput, Process, Starling, copy_directory, eventually, level, put_request};

use super::model::{Key, Restored, State, Values};
use super::plan::{Selection, Write, WriteKind};
use crate::backup::fast_clock::command_ahead;

const TTL: Duration = Duration::from_secs(24 * 60 * 60);

pub struct Site {
    pub cluster: Cluster,
    pub starling: Starling,
    pub client: Client,
    /// How far the clock of the CLI's machine is ahead.
    pub clock_ahead: Duration,
}

impl Site {
    pub async fn new(cluster: Cluster) -> Site {
        Site {
            starling: Starling::of(&cluster),
            client: cluster.patient_client().await,
            cluster,
            clock_ahead: Duration::ZERO,
        }
    }

    /// Runs a command whose words have no spaces, with further arguments that may have some. A hang fails the test.
    pub async fn run(&self, line: &str, further: &[&str]) -> CommandOutput {
        let words = Vec::from_iter(line.split_whitespace().chain(further.iter().copied()).chain(["-o", "json"]));
        let [stdout, stderr] = ["stdout", "stderr"].map(|name| self.starling.home().join(name));
        let mut command = command_ahead(&self.starling, self.clock_ahead, &words);
        command.stdout(File::create(&stdout).unwrap()).stderr(File::create(&stderr).unwrap());
        let (mut process, errors) = (Process(command.spawn().unwrap()), || fs::read_to_string(&stderr).unwrap());
        let ended = || ready(process.0.try_wait().unwrap().ok_or_else(errors));
        let code = eventually(&format!("`{line}` ends"), ended).await.code();
        let output = CommandOutput { code, stdout: fs::read(&stdout).unwrap(), stderr: errors() };
        println!("  $ {line}: {:?} {} {}", output.code, output.text().trim(), output.stderr.trim());
        output
    }

    /// Repeats a command until it succeeds, as an operator does shortly after a restart.
    pub async fn insist(&self, line: &str, further: &[&str]) -> CommandOutput {
        eventually(&format!("`{line}` succeeds"), || async {
            let output = self.run(line, further).await;
            if output.code == Some(0) { Ok(output) } else { Err(output.stderr) }
        })
        .await
    }

    /// Uses gets, which share no code with the scan and the feed that a backup reads.
    pub async fn read(&self, keys: impl IntoIterator<Item = Key>) -> State {
        let read = |key: Key| async move { (key, eventually("the key can be read", || self.try_read(key)).await) };
        join_all(keys.into_iter().map(read)).await.into_iter().collect()
    }

    async fn try_read(&self, key: Key) -> Result<Values, String> {
        let get = self.client.bucket_named(key.bucket_name()).get(key.name).pr(level("quorum"));
        let fetched = get.await.map_err(|error| format!("{key}: {error}"))?;
        let described = fetched.values().enumerate().map(|(index, value)| {
            let mut words = vec![String::from_utf8_lossy(value).into_owned()];
            words.extend(fetched.metadata(index).fields().map(|(name, value)| format!("{name}:{value}")));
            words.extend(fetched.expires(index).map(|_| "expires".to_owned()));
            words.join(" ")
        });
        Ok(described.collect())
    }

    pub async fn write(&self, write: &Write) {
        let attempt = || async { self.try_write(write).await.map_err(|error| format!("{write:?}: {error}")) };
        eventually("the write is acknowledged", attempt).await;
    }

    /// A majority of the primaries stores each write, so that the next read is certain to show it.
    async fn try_write(&self, &Write { key, kind, number }: &Write) -> Result<(), Box<dyn Error>> {
        let (client, bucket, pw) = (&self.client, self.client.bucket_named(key.bucket_name()), level("quorum"));
        let (value, element, amount) = (format!("v{number}"), format!("e{}", number % 3), number as i64);
        match (key.bucket_type, kind) {
            (_, WriteKind::Delete) => drop(bucket.delete(key.name).pw(pw).await?),
            (BucketType::Counters, WriteKind::Add) => {
                drop(client.counters(key.bucket)?.add(key.name, amount).pw(pw).await?)
            }
            (BucketType::Counters, WriteKind::Replace) => {
                client.counters(key.bucket)?.add(key.name, -amount).ttl(TTL).pw(pw).await?;
            }
            (BucketType::Sets, WriteKind::Add) => drop(client.sets(key.bucket)?.add(key.name, [element]).pw(pw).await?),
            (BucketType::Sets, WriteKind::Replace) => {
                client.sets(key.bucket)?.remove(key.name, [element]).pw(pw).await?;
            }
            (BucketType::Maps, WriteKind::Add) => {
                let update = client.maps(key.bucket)?.update(key.name).add("sum", amount).set("text", value);
                update.add_to("tags", [element]).enable("flag").pw(pw).await?;
            }
            (BucketType::Maps, WriteKind::Replace) => {
                client.maps(key.bucket)?.update(key.name).remove("sum").disable("flag").pw(pw).await?;
            }
            (BucketType::Default, WriteKind::Add) => {
                // With several coordinators, the order of the siblings is not the order of their writes.
                let nodes = self.cluster.running();
                let node = self.cluster.try_direct(nodes[number as usize % nodes.len()]).await?;
                let put = PutRequest { pw, ..put_request(key.bucket, key.name, &value, RequestId(number.into())) };
                node.put(put).await.map_err(|error| format!("{error:?}"))?;
            }
            (_, WriteKind::Add) => drop(bucket.put(key.name, value).await?),
            (_, WriteKind::Replace) => {
                let context = bucket.get(key.name).await?.context();
                let metadata = Metadata::new([("content-type", "text/plain")]).unwrap();
                bucket.put(key.name, value).context(context).metadata(metadata).ttl(TTL).pw(pw).await?;
            }
        }
        Ok(())
    }

    /// Returns the CLI's error if the restore has failed.
    pub async fn restore(
        &mut self,
        target: &str,
        at: Option<WallTime>,
        selection: Selection,
        replaces: bool,
    ) -> Result<Restored, String> {
        let keys = match selection {
            Selection::All => "",
            Selection::Shop => "--bucket shop",
            Selection::ShopIntoCopy => "--bucket shop --into copy",
            Selection::Prefix => "--prefix a",
        };
        let time = at.map(|at| format!("--at {}", moment(at))).unwrap_or_default();
        let replace = if replaces { "--replace -y" } else { "" };
        let before = self.read(Key::all()).await;
        // The model judges the newest point. During an outage, a point cannot prove that no transaction has run.
        // During a cut, a point cannot list all buckets.
        let allowed = "--allow-split --allow-incomplete";
        let output = self.run(&format!("restore {keys} {time} {replace} {allowed}"), &[target]).await;
        if output.code != Some(0) {
            return Err(output.stderr);
        }
        self.settle().await;
        self.cluster.wait_hints_drained().await;
        let after = self.read(Key::all()).await;
        Ok(Restored { at, selection, replaces, report: output.json(), before, after })
    }

    /// Stages and commits rules. The commands refuse rules that are in place already.
    pub async fn set_rules(&mut self, line: &str) {
        if self.run(line, &[]).await.code == Some(0) && self.run("cluster commit -y", &[]).await.code != Some(0) {
            self.run("cluster unstage", &[]).await;
        }
        self.settle().await;
    }

    /// Tells each member, because some members are about to be killed.
    pub fn set_write_quorum_of_cache(&self, w: &str) {
        for node in self.cluster.running() {
            Starling::of_node(&self.cluster, node).json(0, &["bucket", "set", "cache", "--w", w]);
        }
    }

    /// Lets only this zone acknowledge a write, and returns when it has. Afterwards only the other members run. The relay cannot
    /// cut TLS connections, so the two sides take turns.
    pub async fn write_in_cut(&mut self, zone: &[usize], key: Key) -> WallTime {
        self.set_write_quorum_of_cache(if zone.len() == 1 { "1" } else { "quorum" });
        let others = Vec::from_iter(self.cluster.running().into_iter().filter(|node| !zone.contains(node)));
        others.iter().for_each(|node| self.cluster.kill(*node));
        let (bucket, value) = (self.client.bucket_named(key.bucket_name()), format!("cut{}", wall_time().0));
        let put = || async { bucket.put(key.name, value.clone()).await.map_err(|error| error.to_string()) };
        eventually("the zone acknowledges the write", put).await;
        let acknowledged = wall_time();
        self.cluster.kill_all();
        self.start(&others).await;
        acknowledged
    }

    /// Brings the zone back, and waits until all primaries have its write.
    pub async fn heal(&mut self, zone: &[usize], key: Key) {
        self.start(zone).await;
        self.settle().await;
        self.cluster.wait_hints_drained().await;
        let Site { cluster, client, .. } = &*self;
        for node in cluster.primaries(client, key.bucket, key.name) {
            eventually("read repair spreads the write", || async move {
                let get = client.bucket_named(key.bucket_name()).get(key.name).pr(level("all"));
                let all = get.await.map_err(|error| error.to_string())?;
                let own =
                    cluster.own_copy(client, node, key.bucket, key.name).await.map_err(|error| error.to_string())?;
                if own.clock() == all.clock() { Ok(()) } else { Err(format!("n{node} has {}", own.clock())) }
            })
            .await;
        }
        self.set_write_quorum_of_cache("quorum");
    }

    pub async fn join(&mut self, node: usize) {
        self.cluster.launch(node);
        self.insist(&format!("cluster join n{node}"), &[]).await;
        self.insist("cluster commit -y --wait", &[]).await;
        self.cluster.wait_rebuilt(node).await;
    }

    pub async fn leave(&mut self, node: usize) {
        self.insist(&format!("cluster leave n{node}"), &[]).await;
        self.insist("cluster commit -y --wait", &[]).await;
        self.cluster.mark_left(node);
    }

    pub async fn lose_disk(&mut self, node: usize) {
        self.cluster.kill(node);
        self.cluster.wipe(node);
        self.cluster.launch(node);
        self.cluster.wait_rebuilt(node).await;
    }

    pub async fn snapshot(&mut self, is_clean: bool) {
        let members = self.cluster.running();
        if is_clean {
            members.iter().for_each(|node| self.cluster.stop(*node));
        }
        self.cluster.kill_all();
        for node in members.iter().copied() {
            drop(fs::remove_dir_all(self.copy_of(node)));
            copy_directory(&self.cluster.data_dir(node), &self.copy_of(node));
        }
        self.start(&members).await;
    }

    pub async fn roll_back(&mut self) {
        let members = self.cluster.running();
        self.cluster.kill_all();
        for node in members.iter().copied() {
            self.cluster.wipe(node);
            copy_directory(&self.copy_of(node), &self.cluster.data_dir(node));
        }
        self.start(&members).await;
    }

    /// Waits until all members and the client use the newest layout.
    pub async fn settle(&mut self) {
        let mut versions = Vec::new();
        for node in self.cluster.running() {
            let control = self.cluster.control(node).await.unwrap();
            versions.push(control.transition(Duration::from_secs(60)).await.unwrap().newest);
        }
        let newest = versions.into_iter().max().unwrap();
        for node in self.cluster.running() {
            self.cluster.wait_settled(node, newest).await;
        }
        self.client = self.cluster.patient_client().await;
    }

    async fn start(&mut self, members: &[usize]) {
        for node in members[1..].iter().copied() {
            self.cluster.launch(node);
            self.cluster.mark_joined(node);
        }
        self.cluster.restart(members[0]).await;
    }

    fn copy_of(&self, node: usize) -> PathBuf {
        self.starling.home().join(format!("copy-of-n{node}"))
    }
}
