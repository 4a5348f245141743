//! Certificates that were made, renewed or found.

use std::path::{Path, PathBuf};
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::units::{age, day, moment, plural};
use starling_core::wall::WallTime;
use starling_security::{CertificateInfo, CertificateKind, Validity};

use crate::output::{Cell, Page, Report, Table, Tone};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Serialize, JsonSchema)]
pub struct CertsReport {
    /// The directory of the certificates.
    dir: String,
    /// What the command did.
    done: Done,
    /// For `certs show`, all certificates in the directory. Otherwise those that were written.
    #[serde(rename = "certificates")]
    listed: Vec<Certificate>,
    #[serde(skip)]
    certificates: Vec<CertificateInfo>,
    #[serde(skip)]
    now: WallTime,
}

#[derive(Serialize, JsonSchema)]
struct Certificate {
    /// The path of the certificate.
    file: String,
    /// The kind of certificate. `authority` means a CA.
    #[schemars(extend("enum" = ["nodes-authority", "clients-authority", "node", "nodes-shared", "client"]))]
    kind: &'static str,
    /// The node, user or CA that it names.
    name: String,
    /// The host names and addresses of a node.
    hosts: Vec<String>,
    /// When the certificate expires.
    expires: String,
    /// Its private key is in the same directory.
    has_key: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Done {
    Listed,
    Made,
    Renewed,
    /// A CA has a new key.
    Rotated,
    /// A CA has dropped its old keys.
    Retired,
}

impl CertsReport {
    pub fn new(dir: PathBuf, done: Done, certificates: Vec<CertificateInfo>, now: WallTime) -> CertsReport {
        let listed = certificates.iter().map(|certificate| Certificate {
            file: certificate.file.display().to_string(),
            kind: certificate.kind.as_str(),
            name: certificate.name.clone(),
            hosts: certificate.hosts.clone(),
            expires: moment(certificate.expires),
            has_key: certificate.has_key,
        });
        CertsReport { dir: dir.display().to_string(), done, listed: listed.collect(), certificates, now }
    }

    fn heading(&self) -> String {
        let (certificates, dir) = (plural(self.certificates.len(), "certificate"), &self.dir);
        match self.done {
            Done::Listed => format!("{certificates} in {dir}"),
            Done::Made => format!("made {certificates} in {dir}"),
            Done::Renewed => format!("renewed {certificates} in {dir}"),
            Done::Rotated => format!("a new key signs from now on in {dir}, and the old one is still trusted"),
            Done::Retired => format!("only the newest key is trusted from now on in {dir}"),
        }
    }

    fn expires_soon(&self, certificate: &CertificateInfo) -> bool {
        Validity { starts: certificate.starts, expires: certificate.expires }.is_renewal_due(self.now)
    }

    fn time_left(&self, certificate: &CertificateInfo) -> Cell {
        let left = self.now.until(certificate.expires);
        let tone = if self.expires_soon(certificate) { Tone::Warn } else { Tone::Plain };
        match left.as_secs() {
            0 => Tone::Bad.cell("expired"),
            _ if left < DAY => tone.cell(age(left)),
            seconds => tone.cell(plural(seconds.div_ceil(DAY.as_secs()), "day")),
        }
    }

    fn next(&self) -> Option<String> {
        let first = self.certificates.first()?;
        let (name, file) = (&first.name, stem(&first.file));
        Some(match (self.done, first.kind) {
            (Done::Listed, _) => {
                let soon = self.certificates.iter().filter(|certificate| self.expires_soon(certificate));
                let soon: Vec<String> = soon.map(|certificate| stem(&certificate.file)).collect();
                return (!soon.is_empty()).then(|| format!("`starling certs renew {}`", soon.join(" ")));
            }
            (Done::Made, CertificateKind::NodesAuthority | CertificateKind::ClientsAuthority) => {
                "`starling certs node NAME --host HOST` for each node, and `starling certs client root`. Keep the keys of the \
                 authorities off the nodes: they can sign any name"
                    .to_owned()
            }
            (Done::Made, CertificateKind::Node) => format!(
                "copy {file}.crt, {file}.key, nodes-authority.crt and clients-authority.crt into a directory of {name}, and start \
                 it with --certs-dir DIR"
            ),
            (Done::Made, CertificateKind::NodesShared) => format!(
                "copy {file}.crt, {file}.key, nodes-authority.crt and clients-authority.crt into a directory of each node, and \
                 start it with --certs-dir DIR"
            ),
            (Done::Made, CertificateKind::Client) if name == "root" => {
                format!("`starling whoami --certs-dir {}` logs in as root, which has all permissions", self.dir)
            }
            (Done::Made, CertificateKind::Client) => format!(
                "`starling user add {name} --role ROLE`, unless the user exists. With {file}.crt, {file}.key and \
                 nodes-authority.crt in a directory, `starling whoami --certs-dir DIR --user {name}` logs in"
            ),
            (Done::Rotated, _) => format!(
                "copy {file}.crt to all who use it. Then run `starling certs renew --all`, copy those files, and run `starling \
                 certs renew {file} --retire-old`"
            ),
            (Done::Renewed | Done::Retired, _) => {
                "copy the new files to where they are used: nodes load them without a restart".to_owned()
            }
        })
    }
}

impl Report for CertsReport {
    fn show(&self, page: &mut Page) {
        page.prose(self.heading());
        if self.certificates.is_empty() {
            return;
        }
        page.blank();
        Table::of(&self.certificates)
            .left("certificate", |certificate| Tone::Strong.cell(stem(&certificate.file)))
            .left("expires", |certificate| day(certificate.expires))
            .right("in", |certificate| self.time_left(certificate))
            .left("key", |certificate| if certificate.has_key { "here" } else { "elsewhere" }.to_owned())
            .left("hosts", |certificate| certificate.hosts.join(", "))
            .show(page);
        if let Some(next) = self.next() {
            page.blank();
            page.next(next);
        }
    }
}

/// The name of a certificate for `starling certs renew`.
pub fn stem(file: &Path) -> String {
    file.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

pub fn is_authority(kind: CertificateKind) -> bool {
    matches!(kind, CertificateKind::NodesAuthority | CertificateKind::ClientsAuthority)
}

#[cfg(test)]
pub mod tests {
    use starling_admin::units::parse_moment;

    use super::*;

    pub fn report() -> CertsReport {
        let now = parse_moment("2026-11-02T10:11:12Z").unwrap();
        let certificate = |stem: &str, kind, name: &str, hosts: &[&str], days| CertificateInfo {
            file: format!("certs/{stem}.crt").into(),
            kind,
            name: name.to_owned(),
            hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
            starts: now.before(DAY * 300),
            expires: now.after(DAY * days),
            has_key: days > 0,
        };
        let certificates = vec![
            certificate("node-n1", CertificateKind::Node, "n1", &["n1", "10.0.0.1"], 31),
            certificate("client-alice", CertificateKind::Client, "alice", &[], 30),
            certificate("client-bob", CertificateKind::Client, "bob", &[], 0),
        ];
        CertsReport::new("certs".into(), Done::Listed, certificates, now)
    }

    #[test]
    fn a_certificate_for_one_day_is_due_only_in_its_last_quarter() {
        let text = |hours_left: u32| {
            let mut report = report();
            report.certificates.truncate(1);
            let expires = report.now.after(DAY / 24 * hours_left);
            (report.certificates[0].starts, report.certificates[0].expires) = (expires.before(DAY), expires);
            report.text()
        };
        assert!(text(8).contains("8h 0m") && !text(8).contains("renew"), "{}", text(8));
        assert!(text(5).contains("`starling certs renew node-n1`"), "{}", text(5));
    }

    #[test]
    fn certificates_that_expire_within_30_days_come_with_the_command_that_renews_them() {
        let expected = "\
3 certificates in certs

certificate   expires          in  key        hosts
node-n1       2026-12-03  31 days  here       n1, 10.0.0.1
client-alice  2026-12-02  30 days  here
client-bob    2026-11-02  expired  elsewhere

next: `starling certs renew client-alice client-bob`
";
        assert_eq!(report().text(), expected);
    }
}
