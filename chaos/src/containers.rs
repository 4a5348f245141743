//! Nodes in containers, controlled with the command `docker`.

use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::Arc;

use crate::ChaosError;
use crate::address_book::AddressBook;
use crate::plan::NodeNumber;

pub struct Containers {
    names: Vec<String>,
    /// The process that each container had when we last started it, or when we first found it.
    processes: Vec<ContainerProcess>,
    pub addresses: Arc<AddressBook>,
}

/// Identifies the process of a container. The start time is needed because Docker may restart a container that has
/// exited, and then reports it as running.
#[derive(PartialEq, Eq)]
struct ContainerProcess {
    is_running: bool,
    started_at: String,
}

impl Containers {
    pub fn new(names: Vec<String>) -> Result<Containers, ChaosError> {
        let processes = names.iter().map(|name| inspect_process(name)).collect::<Result<_, _>>()?;
        Ok(Containers { names, processes, addresses: Arc::default() })
    }

    pub fn names(&self) -> &[String] {
        &self.names
    }

    fn name(&self, node: NodeNumber) -> &str {
        &self.names[node.0 - 1]
    }

    /// Where this machine reaches the node: the first port that its image exposes, in the first network of the container.
    pub fn address(&self, node: NodeNumber) -> Result<String, ChaosError> {
        const FORMAT: &str = "{{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}\
                              {{range $port, $_ := .Config.ExposedPorts}}{{$port}} {{end}}";
        let container = self.name(node);
        let output = docker(&["inspect", "-f", FORMAT, container])?;
        let mut words = output.split_whitespace();
        let host = words.next().filter(|word| !word.contains('/'));
        let port = words.find_map(|word| word.strip_suffix("/tcp"));
        host.zip(port).map(|(host, port)| format!("{host}:{port}")).ok_or_else(|| {
            ChaosError::Containers(format!("{container} is in no network, or its image exposes no port"))
        })
    }

    pub fn start(&mut self, node: NodeNumber) -> Result<(), ChaosError> {
        docker(&["start", self.name(node)])?;
        self.processes[node.0 - 1] = inspect_process(self.name(node))?;
        Ok(())
    }

    pub fn kill(&self, node: NodeNumber) -> Result<(), ChaosError> {
        docker(&["kill", self.name(node)]).map(drop)
    }

    pub fn pause(&self, node: NodeNumber) -> Result<(), ChaosError> {
        docker(&["pause", self.name(node)]).map(drop)
    }

    pub fn resume(&self, node: NodeNumber) -> Result<(), ChaosError> {
        docker(&["unpause", self.name(node)]).map(drop)
    }

    /// Whether the process that we last started or found is still running.
    pub fn is_alive(&self, node: NodeNumber) -> Result<bool, ChaosError> {
        let process = inspect_process(self.name(node))?;
        Ok(process.is_running && process == self.processes[node.0 - 1])
    }
}

fn inspect_process(container: &str) -> Result<ContainerProcess, ChaosError> {
    let output = docker(&["inspect", "-f", "{{.State.Running}} {{.State.StartedAt}}", container])?;
    let (is_running, started_at) = output.split_once(' ').unwrap_or((&output, ""));
    Ok(ContainerProcess { is_running: is_running == "true", started_at: started_at.to_owned() })
}

fn docker(arguments: &[&str]) -> Result<String, ChaosError> {
    let failed = |reason: String| ChaosError::Containers(format!("`docker {}`: {reason}", arguments.join(" ")));
    // Run `docker` in its own process group, so that ctrl-C reaches only the experiment. The experiment still needs
    // `docker` afterwards, to heal the nodes.
    let output =
        Command::new("docker").args(arguments).process_group(0).output().map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    } else {
        Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
    }
}
