//! The node and the CLI as an arbitrary user, with secrets and a volume as Kubernetes mounts them.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use starling_tests::{Cluster, blocking, eventually, program};
use tempfile::TempDir;

use super::certificates::{wait_expiry, words};
use crate::replaced_directories::NodeByHand;

/// Runs a command as a user that has no name. Its supplementary group is the pod's `fsGroup`.
const AS_POD_USER: &str = "setpriv --reuid 54321 --regid 0 --groups 2000";
const READ_ONLY_SECRET: &str = "mount --bind -o ro tls tls";
/// What the kubelet does to a volume at each start of a pod with `fsGroup`.
const APPLY_FS_GROUP: &str = "chgrp -R 2000 data && chmod -R g+rwX data && find data -type d -exec chmod g+s {} +";
const NODE_FILES: [&str; 8] = [
    "--tls-authority-file",
    "tls/ca.crt",
    "--tls-certificate-file",
    "tls/tls.crt",
    "--tls-key-file",
    "tls/tls.key",
    "--tls-client-authority-file",
    "tls/clients.crt",
];

#[tokio::test(flavor = "multi_thread")]
async fn a_node_runs_on_a_mounted_secret_follows_its_renewal_and_restarts_under_fs_group() {
    let cluster = Cluster::builder(1).secure().create();
    let Some(pod) = Pod::new(&cluster) else { return };
    let start = || {
        pod.as_root(APPLY_FS_GROUP);
        NodeByHand::spawn(pod.node(READ_ONLY_SECRET, &cluster).args(NODE_FILES))
    };
    let node = start();
    let expires = cluster.certs().renew("node-n1", Duration::from_secs(100 * 86_400)).unwrap().expires;
    eventually("the node has started", || cluster.status(1)).await;
    pod.write_secret(&cluster, "..second");
    wait_expiry(&cluster, 1, expires).await;
    eventually("the node has stored its keys", || async {
        fs::metadata(pod.path().join("data/security.json")).map_err(|error| error.to_string())
    })
    .await;

    drop(node);
    let _node = start();
    wait_expiry(&cluster, 1, expires).await;
    assert_eq!(pod.as_root("stat -c %a data/security.json data/audit.log"), "600\n600\n");

    let mut whoami = pod.command(READ_ONLY_SECRET, "starling");
    whoami.args(["whoami", "--node", cluster.address(1), "--tls-authority-file", "tls/ca.crt"]);
    whoami.args(["--tls-certificate-file", "tls/root.crt", "--tls-key-file", "tls/root.key"]);
    let output = blocking(|| whoami.output().unwrap());
    assert!(output.status.success() && String::from_utf8_lossy(&output.stdout).contains("root"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_refusal_has_advice_that_works_in_a_pod() {
    let cluster = Cluster::builder(1).secure().create();
    let Some(pod) = Pod::new(&cluster) else { return };
    let assert_refused = |mounts, flags: &[&str], advice| {
        let output = blocking(|| pod.node(mounts, &cluster).args(flags).output().unwrap());
        let refusal = words(&String::from_utf8_lossy(&output.stderr));
        assert!(!output.status.success() && refusal.contains(advice), "{refusal}");
    };
    assert_refused("true", &NODE_FILES, "(mode 0644): in a container, mount it read-only");
    assert_refused(READ_ONLY_SECRET, &["--certs-dir", "tls"], "has a tls.crt, like a Kubernetes secret");
    assert_refused(READ_ONLY_SECRET, &NODE_FILES, "'data'`; in Kubernetes, set `fsGroup`");
    pod.as_root("chmod 400 tls/tls.key");
    assert_refused(READ_ONLY_SECRET, &NODE_FILES, "user 54321, who runs this process; in Kubernetes, set `fsGroup`");
}

/// A directory with the secret `tls` and the empty volume `data`. Both belong to root.
struct Pod(TempDir);

impl Pod {
    fn new(cluster: &Cluster) -> Option<Pod> {
        let pod = Pod(tempfile::tempdir().unwrap());
        pod.as_root("umask 022 && chmod 755 . && mkdir tls data");
        if !pod
            .command(READ_ONLY_SECRET, "starling-node")
            .arg("--version")
            .output()
            .is_ok_and(|ran| ran.status.success())
        {
            eprintln!("skipped: only root can mount a directory, and start the programs as another user");
            return None;
        }
        pod.write_secret(cluster, "..first");
        Some(pod)
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// Updates the secret as the kubelet does: the files go into a new directory, and the link `..data` is swapped
    /// atomically.
    fn write_secret(&self, cluster: &Cluster, version: &str) {
        let directory = self.path().join("tls").join(version);
        fs::create_dir(&directory).unwrap();
        for (file, source) in [
            ("ca.crt", "nodes-authority.crt"),
            ("tls.crt", "node-n1.crt"),
            ("tls.key", "node-n1.key"),
            ("clients.crt", "clients-authority.crt"),
            ("root.crt", "client-root.crt"),
            ("root.key", "client-root.key"),
        ] {
            fs::copy(cluster.certs().path().join(source), directory.join(file)).unwrap();
        }
        self.as_root(&format!(
            "cd tls && chmod -R a+rX {version} && ln -s {version} ..data_tmp && mv -T ..data_tmp ..data && \
             for file in $(ls ..data); do test -L $file || ln -s ..data/$file .; done"
        ));
    }

    fn node(&self, mounts: &str, cluster: &Cluster) -> Command {
        let mut node = self.command(mounts, "starling-node");
        node.args(["--name", "n1", "--listen", cluster.address(1), "--data-dir", "data"]);
        node.args(["--http-listen", &cluster.http(1).0.to_string()]);
        node
    }

    fn command(&self, mounts: &str, binary: &str) -> Command {
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", &format!("{mounts} && exec {AS_POD_USER} \"$0\" \"$@\"")]);
        command.arg(program(binary)).current_dir(self.path()).env("HOME", "/").stdin(Stdio::null());
        command
    }

    fn as_root(&self, script: &str) -> String {
        let output = Command::new("sh").args(["-c", script]).current_dir(self.path()).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}
