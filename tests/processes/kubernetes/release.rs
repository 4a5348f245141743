//! A release of the chart, and the commands that an operator runs on it.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};
use std::{env, fs};

use serde_json::Value;
use starling_client::{Client, ClientTls};
use starling_tests::{Starling, blocking, eventually};
use tempfile::TempDir;

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/helm/starling");
/// The image of `scripts/kubernetes`, and a CPU request low enough for all pods to fit on a small machine.
const SMALL: &str = "--set image.repository=localhost/starling,image.tag=test,resources.requests.cpu=50m";

/// Runs a shell command, and prints it with its duration.
pub fn attempt(line: &str) -> Output {
    assert!(
        env::var_os("IS_TEST_KUBERNETES").is_some(),
        "these tests delete volumes: run them only with `make kubernetes`"
    );
    let began = Instant::now();
    let output = blocking(|| Command::new("bash").args(["-ec", line]).output().unwrap());
    eprintln!("{:5.1} s  $ {}", began.elapsed().as_secs_f64(), line.lines().next().unwrap_or_default());
    output
}

/// Runs a shell command that has to succeed, and returns its output.
pub fn run(line: &str) -> String {
    let Output { status, stdout, stderr } = attempt(line);
    let (stdout, stderr) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
    assert!(status.success(), "{line}\n{stdout}{stderr}\n{}", state_of_pods());
    stdout.into_owned()
}

/// Repeats a shell command until it succeeds.
pub async fn wait_for_success(line: &str) {
    eventually(line, || async {
        let output = attempt(line);
        if output.status.success() {
            return Ok(());
        }
        // Each attempt starts `kubectl`, which would take the CPUs from the pods without this pause.
        tokio::time::sleep(Duration::from_secs(1)).await;
        Err(format!("{output:?}"))
    })
    .await;
}

fn state_of_pods() -> String {
    let logs = "kubectl get pods; kubectl logs --prefix --tail 12 --selector app.kubernetes.io/name=starling";
    String::from_utf8_lossy(&attempt(logs).stdout).into_owned()
}

pub struct Release {
    /// The release name. It must contain `starling`, so that the chart gives the Service the same name.
    pub name: &'static str,
    certs: TempDir,
}

impl Release {
    pub fn new(name: &'static str) -> Release {
        Release { name, certs: tempfile::tempdir().unwrap() }
    }

    pub fn install(name: &'static str, flags: &str) -> Release {
        let release = Release::new(name);
        run(&release.install_command(flags));
        release
    }

    pub fn install_command(&self, flags: &str) -> String {
        format!("helm install {} {CHART} --wait {SMALL} {flags}", self.name)
    }

    pub fn upgrade(&self, flags: &str) {
        run(&self.upgrade_command(flags));
    }

    pub fn upgrade_command(&self, flags: &str) -> String {
        format!("helm upgrade {} {CHART} --wait --reuse-values {flags}", self.name)
    }

    pub fn assert_refuses_upgrade(&self, flags: &str, remedy: &str) {
        let pods = self.pod_ids();
        let output = attempt(&self.upgrade_command(flags));
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(remedy), "{output:?}");
        assert_eq!(self.pod_ids(), pods, "a refused upgrade stops no node");
    }

    /// The command of the guide, which installs the release or repeats a failed install.
    pub fn repeatable_install_command(&self, flags: &str) -> String {
        format!("helm upgrade --install {} {CHART} --wait {SMALL} {flags}", self.name)
    }

    pub fn template_command(&self, flags: &str) -> String {
        format!("helm template {} {CHART} {SMALL} --set gitops.enabled=true {flags}", self.name)
    }

    /// Waits for the pods with `kubectl`, because `helm uninstall --wait` sometimes gives up too early and reports an error.
    pub fn uninstall(&self) {
        run(&format!("helm uninstall {}", self.name));
        run(&format!("kubectl wait --for delete pod {} --timeout 2m", self.selector("node")));
    }

    /// The flag of `kubectl` that selects the release's objects of one component.
    pub fn selector(&self, component: &str) -> String {
        format!("--selector app.kubernetes.io/instance={},app.kubernetes.io/component={component}", self.name)
    }

    /// Runs the CLI in the first pod, and returns its JSON.
    pub fn starling(&self, arguments: &str) -> Value {
        serde_json::from_str(&run(&format!("kubectl exec {}-0 -- starling {arguments} -o json", self.name))).unwrap()
    }

    /// The ids that Kubernetes has given the pods of the nodes.
    pub fn pod_ids(&self) -> Vec<String> {
        let ids = run(&format!("kubectl get pods {} -o jsonpath='{{.items[*].metadata.uid}}'", self.selector("node")));
        ids.split(' ').map(str::to_owned).collect()
    }

    pub fn wait_ready(&self) {
        run(&format!("kubectl rollout status statefulset/{} --timeout 5m", self.name));
    }

    /// Waits until the pod that changes the ring has logged this text.
    pub async fn wait_for_ring_log(&self, text: &str) {
        wait_for_success(&format!("kubectl logs {} | grep -F '{text}'", self.selector("ring"))).await;
    }

    pub fn delete_volumes(&self) {
        run(&format!("kubectl delete pvc {}", self.selector("node")));
    }

    pub async fn assert_refuses_to_create_a_cluster(&self) {
        self.wait_for_ring_log("lost or not mounted").await;
        assert_eq!(self.starling("cluster status")["cluster"], Value::Null);
    }

    pub fn certs(&self) -> &Path {
        self.certs.path()
    }

    /// Makes certificates and their secrets, and returns the flag of Helm that uses them.
    pub fn make_secrets(&self) -> String {
        let (name, starling) = (self.name, Starling::without_cluster());
        let hosts = format!("node --shared --host {name}");
        for command in ["authority", &hosts, "client root"] {
            let arguments = format!("certs {command} --certs-dir {}", self.certs().display());
            starling.json(0, &arguments.split(' ').collect::<Vec<_>>());
        }
        run(&format!(
            "cd {}
             kubectl create configmap ca-{name} --from-file nodes.crt=nodes-authority.crt --from-file clients.crt=clients-authority.crt
             kubectl create secret tls nodes-{name} --cert nodes-shared.crt --key nodes-shared.key
             kubectl create secret tls root-{name} --cert client-root.crt --key client-root.key",
            self.certs().display()
        ));
        let existing = ["ca", "nodes", "root"].map(|key| format!("tls.existing.{key}={key}-{name}")).join(",");
        format!("--set tls.enabled=true,tls.source=existing,{existing}")
    }

    /// Copies the generated certificates of root, and returns their directory.
    pub fn fetch_certs(&self) -> &Path {
        let (name, directory) = (self.name, self.certs.path());
        let of_root = |key| format!("kubectl get secret {name}-root -o jsonpath='{{.data.tls\\.{key}}}' | base64 -d");
        for (file, command) in [
            ("nodes-authority.crt", format!("kubectl get configmap {name}-ca -o jsonpath='{{.data.nodes\\.crt}}'")),
            ("client-root.crt", of_root("crt")),
            ("client-root.key", of_root("key")),
        ] {
            fs::write(directory.join(file), run(&command)).unwrap();
            fs::set_permissions(directory.join(file), fs::Permissions::from_mode(0o600)).unwrap();
        }
        directory
    }

    /// A client whose seed address is the Service. It uses TLS once the certificates have been fetched.
    pub async fn client(&self) -> Client {
        let (service, tls) = ([format!("{}:7401", self.name)], ClientTls::from_folder(self.certs.path(), "root").ok());
        eventually("a client connects", || async {
            let connected = match tls.clone() {
                Some(tls) => Client::connect_tls(service.clone(), tls).await,
                None => Client::connect(service.clone()).await,
            };
            connected.map_err(|error| error.to_string())
        })
        .await
    }
}
