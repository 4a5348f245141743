//! Starts a cluster with several options at once.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use starling_core::layout::BucketRules;
use starling_core::name::BucketName;
use starling_local::Launch;

use super::{Cluster, PARTITIONS, REPLICAS};

#[must_use]
pub struct Builder {
    nodes: usize,
    members: usize,
    partitions: u32,
    replicas: u8,
    flags: Vec<String>,
    variables: BTreeMap<String, String>,
    buckets: BTreeMap<BucketName, BucketRules>,
    is_secure: bool,
    program: Option<PathBuf>,
}

impl Cluster {
    pub fn builder(nodes: usize) -> Builder {
        Builder {
            nodes,
            members: nodes,
            partitions: PARTITIONS,
            replicas: REPLICAS,
            flags: Vec::new(),
            variables: BTreeMap::new(),
            buckets: BTreeMap::new(),
            is_secure: false,
            program: None,
        }
    }

    /// Like [`Cluster::start`], with nodes that require TLS.
    pub async fn start_secure(nodes: usize) -> Cluster {
        Cluster::builder(nodes).secure().start().await
    }
}

impl Builder {
    /// The nodes require TLS, with the certificates of [`Cluster::certs`]. The harness acts as root.
    pub fn secure(self) -> Builder {
        Builder { is_secure: true, ..self }
    }

    /// The nodes run this binary, and not the one of this build.
    pub fn program(self, program: PathBuf) -> Builder {
        Builder { program: Some(program), ..self }
    }

    /// Flags for each node.
    pub fn flags(self, flags: &[&str]) -> Builder {
        Builder { flags: flags.iter().map(|flag| (*flag).to_owned()).collect(), ..self }
    }

    /// Environment variables for each node.
    pub fn variables(mut self, variables: &[(&str, String)]) -> Builder {
        self.variables.extend(variables.iter().map(|(name, value)| ((*name).to_owned(), value.clone())));
        self
    }

    /// The nodes may use huge pages, as in production. Otherwise `.cargo/config.toml` turns them off.
    pub fn huge_pages(self) -> Builder {
        self.variables(&[("MIMALLOC_ALLOW_THP", "1".to_owned())])
    }

    pub fn buckets(self, buckets: BTreeMap<BucketName, BucketRules>) -> Builder {
        Builder { buckets, ..self }
    }

    /// Only the first `members` nodes form the cluster, and the others can join it.
    pub fn members(self, members: usize) -> Builder {
        Builder { members, ..self }
    }

    pub fn partitions(self, partitions: u32) -> Builder {
        Builder { partitions, ..self }
    }

    pub fn replicas(self, replicas: u8) -> Builder {
        Builder { replicas, ..self }
    }

    /// Returns when all members serve.
    pub async fn start(mut self) -> Cluster {
        let buckets = std::mem::take(&mut self.buckets);
        let cluster = self.start_uninitialised().await;
        cluster.init(buckets).await;
        cluster
    }

    /// Returns when gossip connects the nodes.
    pub async fn start_uninitialised(self) -> Cluster {
        let mut cluster = self.create();
        cluster.start_all().await;
        cluster
    }

    /// Starts the nodes on copies of the data directories `n1`, `n2` and so on in `tests/fixtures/{release}`.
    pub async fn start_on_fixture(self, release: &str) -> Cluster {
        let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures").join(release);
        let mut cluster = self.create();
        for index in 1..=cluster.size() {
            copy_directory(&fixture.join(format!("n{index}")), &cluster.data_dir(index));
        }
        cluster.start_all().await;
        cluster.wait_connected().await;
        cluster
    }

    /// Creates the cluster without starting any node.
    pub fn create(self) -> Cluster {
        let mut cluster =
            Cluster::create(self.nodes, Launch { binary: self.program, args: self.flags, ..Launch::default() });
        cluster.up = (1..=self.members).collect();
        cluster.variables = self.variables;
        cluster.partitions = self.partitions;
        cluster.replicas = self.replicas;
        cluster.set_launch(cluster.launch.clone());
        if self.is_secure {
            cluster.set_tls("require");
            cluster.use_tls();
        }
        cluster
    }
}

/// Makes the copies private to their owner, because a node requires this for `security.json` and git does not keep file
/// modes.
pub fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let copy = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_directory(&entry.path(), &copy);
        } else {
            fs::copy(entry.path(), &copy).unwrap();
            fs::set_permissions(copy, fs::Permissions::from_mode(0o600)).unwrap();
        }
    }
}
