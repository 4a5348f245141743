//! `starling certs`: creates and renews the certificates in a directory. It contacts no node.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use starling_admin::units::wall_time;
use starling_core::name::{NodeName, UserName};
use starling_local::{ClusterView, LocalCluster};
use starling_security::{
    AUTHORITY_LIFETIME, CERTIFICATE_LIFETIME, CertificateInfo, Folder, SecurityError, forbid_core_dumps,
};

use crate::args::{Global, LoginOptions, parse_duration};
use crate::output::{Failure, Out};
use crate::report::certs::{CertsReport, Done, is_authority, stem};

const DEFAULT_FOLDER: &str = "certs";

const EXAMPLES: &str = "\
Examples:
  starling certs authority
  starling certs node n1 --host db1.example.com --host 10.0.0.1
  starling certs client root
  starling certs show
  starling certs renew --all

The files are in --certs-dir, by default in `certs`. Only you can read them, and only `renew` replaces any.";

const RENEW: &str = "\
Examples:
  starling certs renew node-n1 client-alice
  starling certs renew --all               those of all nodes and clients
  starling certs renew nodes-authority     a later end date, with the same key
  starling certs renew nodes-authority --rotate
  starling certs renew nodes-authority --retire-old

To replace the key of a CA: --rotate, and copy its .crt to all nodes and clients that use it; then renew and copy all certificates that it \
has signed; then --retire-old, and copy its .crt again. Nodes load changed files without a restart.";

/// Create, show and renew the certificates of nodes and clients
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct CertsArgs {
    #[command(subcommand)]
    command: CertsCommand,
}

#[derive(Debug, Subcommand)]
enum CertsCommand {
    /// Create the two CAs: one signs the certificates of nodes, the other those of clients
    #[command(after_help = "Examples:\n  starling certs authority\n  starling certs authority --certs-dir /safe/certs")]
    Authority(Lifetime),
    /// Create the certificate of a node, or one certificate for all nodes
    #[command(after_help = "Examples:\n  starling certs node n1 --host db1.example.com --host 10.0.0.1\n  \
                            starling certs node --shared --host '*.starling.default.svc'")]
    Node {
        /// The `name` of the node
        #[arg(required_unless_present = "shared")]
        name: Option<NodeName>,
        /// Create one certificate for all nodes. Its holder can pose as any node
        #[arg(long, conflicts_with = "name")]
        shared: bool,
        /// A host name or IP address at which HTTPS clients reach the node; repeat it for several. The node's name and
        /// localhost are always included
        #[arg(long = "host", value_name = "HOST")]
        hosts: Vec<String>,
        #[command(flatten)]
        lifetime: Lifetime,
    },
    /// Create the certificate of a user
    #[command(after_help = "Examples:\n  starling certs client root               has all permissions\n  \
                            starling certs client alice --lifetime 90d")]
    Client {
        /// root, or a user of `starling user add`
        #[arg(value_name = "USER")]
        name: UserName,
        #[command(flatten)]
        lifetime: Lifetime,
    },
    /// List the certificates with their expiry dates
    #[command(after_help = "Examples:\n  starling certs show\n  \
                            starling certs show -o json | jq '.certificates[] | {file, expires}'")]
    Show,
    /// Replace certificates with new ones that expire later
    #[command(after_help = RENEW)]
    Renew(RenewArgs),
}

#[derive(Debug, Args)]
struct Lifetime {
    /// How long the certificate is valid, such as 90d [default: 10 years for a CA, else 1 year]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    lifetime: Option<Duration>,
}

#[derive(Debug, Args)]
struct RenewArgs {
    /// File names without their extension, as `certs show` lists them
    #[arg(value_name = "NAME", required_unless_present = "all")]
    names: Vec<String>,
    /// Renew the certificates of all nodes and clients
    #[arg(long, conflicts_with_all = ["names", "rotate", "retire_old"])]
    all: bool,
    /// Give a CA a new key; its file keeps trusting the old key too
    #[arg(long)]
    rotate: bool,
    /// Remove the old keys from the file of a CA
    #[arg(long, conflicts_with_all = ["rotate", "lifetime"])]
    retire_old: bool,
    #[command(flatten)]
    lifetime: Lifetime,
}

pub fn run(args: CertsArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    forbid_core_dumps();
    let dir = LoginOptions::find(global)?.certs_dir.unwrap_or_else(|| PathBuf::from(DEFAULT_FOLDER));
    let folder = Folder::new(&dir);
    if !matches!(args.command, CertsCommand::Authority(_)) && !dir.exists() {
        return Err(no_folder(&folder));
    }
    let (done, certificates) = match args.command {
        CertsCommand::Authority(lifetime) => (Done::Made, folder.create_authorities(lifetime.of_authority())?),
        CertsCommand::Node { name: None, hosts, lifetime, .. } => {
            (Done::Made, vec![folder.create_shared(&hosts, lifetime.of_leaf())?])
        }
        CertsCommand::Node { name: Some(name), hosts, lifetime, .. } => {
            (Done::Made, vec![folder.create_node(&name, &hosts, lifetime.of_leaf())?])
        }
        CertsCommand::Client { name, lifetime } => (Done::Made, vec![folder.create_client(&name, lifetime.of_leaf())?]),
        CertsCommand::Show => (Done::Listed, folder.list()?),
        CertsCommand::Renew(args) => (args.done(), args.renew_all(&folder)?),
    };
    out.print(&CertsReport::new(dir, done, certificates, wall_time()))?;
    Ok(ExitCode::SUCCESS)
}

fn no_folder(folder: &Folder) -> Failure {
    let local = LocalCluster::default_dir().and_then(ClusterView::read).ok().and_then(|view| view.certs_dir());
    let other = local.map_or_else(
        || "check --certs-dir".to_owned(),
        |dir| format!("for the local cluster, use --certs-dir {}", dir.display()),
    );
    Failure::usage(format!("there is no directory {}", folder.path().display()))
        .hint(format!("{other}; for a new cluster, `starling certs authority` makes the directory"))
}

impl Lifetime {
    fn of_authority(&self) -> Duration {
        self.lifetime.unwrap_or(AUTHORITY_LIFETIME)
    }

    fn of_leaf(&self) -> Duration {
        self.lifetime.unwrap_or(CERTIFICATE_LIFETIME)
    }
}

impl RenewArgs {
    fn done(&self) -> Done {
        match (self.rotate, self.retire_old) {
            (true, _) => Done::Rotated,
            (_, true) => Done::Retired,
            _ => Done::Renewed,
        }
    }

    fn renew_all(&self, folder: &Folder) -> Result<Vec<CertificateInfo>, Failure> {
        let mut renewed: Vec<CertificateInfo> = Vec::new();
        for certificate in self.select(folder.list()?)? {
            match self.renew(&certificate, folder) {
                Ok(new) => renewed.push(new),
                Err(error) if renewed.is_empty() => return Err(error.into()),
                Err(error) => {
                    let stems: Vec<String> = renewed.iter().map(|new| stem(&new.file)).collect();
                    return Err(Failure::from(error).hint(format!("already replaced: {}", stems.join(", "))));
                }
            }
        }
        Ok(renewed)
    }

    /// Checks all names before a file is replaced.
    fn select(&self, mut present: Vec<CertificateInfo>) -> Result<Vec<CertificateInfo>, Failure> {
        let stems: Vec<String> = present.iter().map(|certificate| stem(&certificate.file)).collect();
        if let Some(unknown) = self.names.iter().find(|name| !stems.contains(name)) {
            return Err(Failure::usage(format!("there is no certificate `{unknown}`")).hint(format!(
                "the directory has {}",
                if stems.is_empty() { "none".to_owned() } else { stems.join(", ") }
            )));
        }
        present.retain(|each| if self.all { !is_authority(each.kind) } else { self.names.contains(&stem(&each.file)) });
        match present.iter().find(|each| (self.rotate || self.retire_old) && !is_authority(each.kind)) {
            Some(leaf) => Err(Failure::usage(format!("{} is no authority", stem(&leaf.file)))
                .hint("without --rotate and --retire-old it gets a new key")),
            None => Ok(present),
        }
    }

    fn renew(&self, certificate: &CertificateInfo, folder: &Folder) -> Result<CertificateInfo, SecurityError> {
        let name = stem(&certificate.file);
        match (self.rotate, self.retire_old) {
            (true, _) => folder.rotate_authority(&name, self.lifetime.of_authority()),
            (_, true) => folder.retire_old_authorities(&name),
            _ if is_authority(certificate.kind) => folder.renew(&name, self.lifetime.of_authority()),
            _ => folder.renew(&name, self.lifetime.of_leaf()),
        }
    }
}
