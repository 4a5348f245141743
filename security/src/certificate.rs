//! Parses an X.509 certificate: its name, its hosts and its validity period.

use std::net::IpAddr;
use std::time::Duration;

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use starling_core::name::{NodeName, UserName};
use starling_core::wall::WallTime;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Version;

use crate::Validity;

/// Prefix of the URI that holds a node's exact name. The common name is cut at its first dot, so it cannot hold a name
/// with a dot.
pub(crate) const NODE_URI: &str = "starling:node:";
/// Marks a certificate that any node may use. Only the CA can grant this, so other certificates stay bound to their names.
pub(crate) const SHARED_URI: &str = "starling:node:*";

/// A well-formed certificate that has not been verified.
#[derive(Debug, Clone)]
pub(crate) struct Certificate {
    pub der: CertificateDer<'static>,
    pub starts: WallTime,
    pub expires: WallTime,
}

impl Certificate {
    pub fn parse(der: CertificateDer<'static>) -> Option<Certificate> {
        let (_, x509) = x509_parser::parse_x509_certificate(&der).ok().filter(|(rest, _)| rest.is_empty())?;
        let time = |time: ASN1Time| WallTime(u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1000));
        let (starts, expires) = (time(x509.validity().not_before), time(x509.validity().not_after));
        Some(Certificate { der, starts, expires })
    }

    pub fn validity(&self) -> Validity {
        Validity { starts: self.starts, expires: self.expires }
    }

    /// The subject's common name. `None` if there are several, because tools disagree on which one counts.
    pub fn common_name(&self) -> Option<String> {
        match self.x509().subject().iter_common_name().collect::<Vec<_>>()[..] {
            [name] => name.as_str().ok().map(str::to_owned),
            _ => None,
        }
    }

    pub fn user_name(&self) -> Option<UserName> {
        self.common_name()?.parse().ok()
    }

    /// The node's name, taken from the first of these that exists: the `starling:node:` URI, the common name up to its
    /// first dot, the first label of the first DNS name.
    pub fn node_name(&self) -> Option<NodeName> {
        let exact = self.alternative_names(|name| match name {
            GeneralName::URI(uri) => uri.strip_prefix(NODE_URI).map(str::to_owned),
            _ => None,
        });
        if let Some(name) = exact.first() {
            return name.parse().ok();
        }
        let has_common_name = self.x509().subject().iter_common_name().next().is_some();
        let host =
            if has_common_name { self.common_name() } else { self.alternative_names(dns_name).into_iter().next() };
        host?.split('.').next()?.to_ascii_lowercase().parse().ok()
    }

    /// Whether any node may use this certificate.
    pub fn is_shared(&self) -> bool {
        !self.alternative_names(|name| matches!(name, GeneralName::URI(SHARED_URI)).then(String::new)).is_empty()
    }

    /// The DNS names and IP addresses in the certificate.
    pub fn hosts(&self) -> Vec<String> {
        self.alternative_names(|name| dns_name(name).or_else(|| ip_address(name)))
    }

    pub fn is_authority(&self) -> bool {
        self.x509().is_ca()
    }

    pub fn is_version_1(&self) -> bool {
        self.x509().version() == X509Version::V1
    }

    pub fn has_expired(&self, now: UnixTime) -> bool {
        self.expires.0 / 1000 < now.as_secs()
    }

    pub fn check_validity(&self, time: UnixTime) -> Result<(), CertificateError> {
        let [not_before, not_after] =
            [self.starts, self.expires].map(|bound| UnixTime::since_unix_epoch(Duration::from_millis(bound.0)));
        if time.as_secs() < not_before.as_secs() {
            return Err(CertificateError::NotValidYetContext { time, not_before });
        }
        if self.has_expired(time) { Err(CertificateError::ExpiredContext { time, not_after }) } else { Ok(()) }
    }

    /// A certificate without extended key usages allows every usage.
    pub fn allows_server_auth(&self) -> bool {
        self.x509().extended_key_usage().is_ok_and(|usages| usages.is_none_or(|usages| usages.value.server_auth))
    }

    pub fn is_signed_by(&self, issuer: &Certificate) -> bool {
        self.x509().verify_signature(Some(issuer.x509().public_key())).is_ok()
    }

    pub fn subject(&self) -> Vec<u8> {
        self.x509().subject().as_raw().to_vec()
    }

    pub fn issuer(&self) -> Vec<u8> {
        self.x509().issuer().as_raw().to_vec()
    }

    pub fn public_key(&self) -> Vec<u8> {
        self.x509().public_key().subject_public_key.data.to_vec()
    }

    fn alternative_names(&self, pick: impl Fn(&GeneralName) -> Option<String>) -> Vec<String> {
        let x509 = self.x509();
        let extension = x509.subject_alternative_name().ok().flatten();
        extension.iter().flat_map(|names| &names.value.general_names).filter_map(pick).collect()
    }

    fn x509(&self) -> X509Certificate<'_> {
        x509_parser::parse_x509_certificate(&self.der).expect("`parse` has accepted these bytes").1
    }
}

fn dns_name(name: &GeneralName) -> Option<String> {
    if let GeneralName::DNSName(name) = name { Some((*name).to_owned()) } else { None }
}

fn ip_address(name: &GeneralName) -> Option<String> {
    let GeneralName::IPAddress(bytes) = *name else { return None };
    let address = <[u8; 4]>::try_from(bytes).map(IpAddr::from).or(<[u8; 16]>::try_from(bytes).map(IpAddr::from));
    address.ok().map(|address| address.to_string())
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    use super::*;

    fn certificate(common_names: &[&str], hosts: &[&str]) -> Certificate {
        let mut params = CertificateParams::new(hosts.iter().map(|&host| host.to_owned()).collect::<Vec<_>>()).unwrap();
        params.distinguished_name = DistinguishedName::new();
        for (kind, name) in [DnType::CommonName, DnType::CustomDnType(vec![2, 5, 4, 3])].into_iter().zip(common_names) {
            params.distinguished_name.push(kind, *name);
        }
        Certificate::parse(params.self_signed(&KeyPair::generate().unwrap()).unwrap().into()).unwrap()
    }

    fn node_name(common_names: &[&str], hosts: &[&str]) -> Option<String> {
        certificate(common_names, hosts).node_name().map(String::from)
    }

    #[test]
    fn a_node_is_named_by_the_first_label_of_its_common_name_or_else_of_its_first_dns_name() {
        assert_eq!(node_name(&["N1.example.com"], &["n2"]).unwrap(), "n1");
        assert_eq!(node_name(&[], &["10.0.0.1", "starling-0.starling.svc", "n2"]).unwrap(), "starling-0");
        assert_eq!(node_name(&["*.example.com"], &["n2"]), None);
        assert_eq!(node_name(&[], &["10.0.0.1"]), None);
    }

    #[test]
    fn a_user_is_named_by_the_whole_common_name() {
        assert_eq!(certificate(&["root.example.com"], &[]).user_name().unwrap().as_str(), "root.example.com");
        assert_eq!(certificate(&[], &["root"]).user_name(), None);
    }

    #[test]
    fn a_certificate_with_two_common_names_names_nobody() {
        let ambiguous = certificate(&["alice", "root"], &["n1"]);
        assert_eq!((ambiguous.user_name(), ambiguous.node_name()), (None, None));
    }
}
