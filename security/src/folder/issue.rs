//! Makes certificates. They have the key identifiers and usages that strict verifiers demand (RFC 5280, section 4.2).

use std::net::IpAddr;
use std::time::Duration;

use base64::Engine as _;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType,
};
use rustls::pki_types::{DnsName, UnixTime};
use starling_core::name::{NodeName, UserName};
use starling_core::secret::Secret;
use starling_core::wall::Lifetime;
use time::OffsetDateTime;

use crate::SecurityError;
use crate::certificate::{Certificate, NODE_URI, SHARED_URI};
use crate::configs::random;
use crate::folder::stem::Stem;
use crate::pem::PemFile;

/// A certificate is valid from this long before it was made, for machines whose clocks are behind.
const BACKDATING: Duration = Duration::from_secs(60 * 60);
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// Characters in a line of PEM (RFC 7468).
const PEM_LINE: usize = 64;

/// A certificate and its new key, in PEM.
pub(super) struct Issued {
    pub certificate: Certificate,
    pub key: Secret,
}

/// A CA with its private key.
pub(super) struct Signer {
    stem: Stem,
    key: KeyPair,
    /// The CA certificate that belongs to `key`.
    pub certificate: Certificate,
    /// The other certificates in the CA file.
    pub others: Vec<Certificate>,
}

impl Signer {
    pub fn new(stem: &Stem, mut certificates: Vec<Certificate>, file: &PemFile) -> Result<Signer, SecurityError> {
        let key =
            KeyPair::try_from(&file.key()?).map_err(|_| file.unusable("has a key that cannot sign certificates"))?;
        let position = certificates.iter().position(|certificate| certificate.public_key() == key.public_key_raw());
        let position =
            position.ok_or_else(|| file.unusable(format!("is not the key of any certificate in {stem}.crt")))?;
        Ok(Signer { stem: stem.clone(), key, certificate: certificates.remove(position), others: certificates })
    }

    pub fn node(&self, name: &NodeName, hosts: &[String], lifetime: Duration) -> Result<Issued, SecurityError> {
        // Include the node's name as a host only if it is a valid host name.
        let own = Some(name.to_string()).filter(|name| host(name).is_ok());
        let mut params = node_params(name.as_str(), own.iter().chain(hosts), lifetime)?;
        if name.as_str().contains('.') {
            params.subject_alt_names.push(SanType::URI(format!("{NODE_URI}{name}").try_into().map_err(failed)?));
        }
        self.sign(params)
    }

    pub fn shared(&self, hosts: &[String], lifetime: Duration) -> Result<Issued, SecurityError> {
        let mut params = node_params("Starling nodes", hosts.iter(), lifetime)?;
        params.subject_alt_names.push(SanType::URI(SHARED_URI.try_into().map_err(failed)?));
        self.sign(params)
    }

    pub fn client(&self, name: &UserName, lifetime: Duration) -> Result<Issued, SecurityError> {
        let mut params = params(name.as_str(), lifetime)?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params)
    }

    /// Issues the CA's certificate again, with the same key and a new expiry.
    pub fn renewed(&self, lifetime: Duration) -> Result<Certificate, SecurityError> {
        let renewed = authority(&self.stem, &self.key, lifetime)?;
        if renewed.subject() != self.certificate.subject() {
            let stem = &self.stem;
            return Err(SecurityError::Invalid(format!("{stem} was made by another tool: renew it with that tool")));
        }
        Ok(renewed)
    }

    fn sign(&self, mut params: CertificateParams) -> Result<Issued, SecurityError> {
        if self.certificate.has_expired(UnixTime::now()) {
            let stem = &self.stem;
            return Err(SecurityError::Invalid(format!("{stem} has expired: first run `starling certs renew {stem}`")));
        }
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        let (key, issuer) = (new_key()?, Issuer::from_ca_cert_der(&self.certificate.der, &self.key).map_err(failed)?);
        Ok(Issued { certificate: parsed(params.signed_by(&key, &issuer))?, key: Secret::new(key.serialize_pem()) })
    }
}

pub(super) fn new_authority(stem: &Stem, lifetime: Duration) -> Result<Issued, SecurityError> {
    let key = new_key()?;
    Ok(Issued { certificate: authority(stem, &key, lifetime)?, key: Secret::new(key.serialize_pem()) })
}

pub(super) fn to_pem<'a>(certificates: impl IntoIterator<Item = &'a Certificate>) -> String {
    let section = |certificate: &Certificate| {
        let lines =
            certificate.der.chunks(PEM_LINE / 4 * 3).map(|line| base64::prelude::BASE64_STANDARD.encode(line) + "\n");
        format!("-----BEGIN CERTIFICATE-----\n{}-----END CERTIFICATE-----\n", lines.collect::<String>())
    };
    certificates.into_iter().map(section).collect()
}

fn authority(stem: &Stem, key: &KeyPair, lifetime: Duration) -> Result<Certificate, SecurityError> {
    // Put a key id into the name. Verifiers look up an issuer by name, so the old and the new key of a rotated CA need
    // different names.
    let id: String =
        CertificateParams::default().key_identifier(key)[..4].iter().map(|byte| format!("{byte:02x}")).collect();
    let mut params = params(&format!("Starling {stem} {id}"), lifetime)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    parsed(params.self_signed(key))
}

fn node_params<'a>(
    common_name: &str,
    hosts: impl Iterator<Item = &'a String>,
    lifetime: Duration,
) -> Result<CertificateParams, SecurityError> {
    let mut params = params(common_name, lifetime)?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    for host in hosts.map(String::as_str).chain(LOOPBACK).map(host) {
        let host = host?;
        if !params.subject_alt_names.contains(&host) {
            params.subject_alt_names.push(host);
        }
    }
    Ok(params)
}

fn params(common_name: &str, lifetime: Duration) -> Result<CertificateParams, SecurityError> {
    if lifetime > Lifetime::MOST {
        return Err(SecurityError::Invalid("a certificate lasts at most 100 years".to_owned()));
    }
    let mut params = CertificateParams::default();
    let now = OffsetDateTime::now_utc();
    (params.not_before, params.not_after) = (now - BACKDATING, now + lifetime);
    // Use a random serial number. rcgen would derive it from the key, so a renewed CA would repeat its serial number.
    params.serial_number = Some(random::<16>().to_vec().into());
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

fn host(text: &str) -> Result<SanType, SecurityError> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    if let Ok(address) = bare.parse::<IpAddr>() {
        return Ok(SanType::IpAddress(address));
    }
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    if DnsName::try_from(name.strip_prefix("*.").unwrap_or(&name)).is_err() {
        return Err(SecurityError::Invalid(format!(
            "`{text}` is not a host: give a DNS name or an IP address, without a port"
        )));
    }
    Ok(SanType::DnsName(name.try_into().map_err(failed)?))
}

fn new_key() -> Result<KeyPair, SecurityError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)
}

fn parsed(made: Result<rcgen::Certificate, rcgen::Error>) -> Result<Certificate, SecurityError> {
    Certificate::parse(made.map_err(failed)?.into()).ok_or_else(|| failed(rcgen::Error::CouldNotParseCertificate))
}

fn failed(error: rcgen::Error) -> SecurityError {
    SecurityError::Invalid(format!("cannot make the certificate: {error}"))
}
