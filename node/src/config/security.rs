//! The settings of TLS, of the audit log and of OpenID Connect.

use std::path::{Path, PathBuf};
use std::time::Duration;

use starling_core::name::NodeName;
use starling_security::{Folder, HttpsFiles, NodeFiles};

use super::name_map::NameMap;
use super::reader::Reader;

/// The settings that name the TLS files, or their directory.
const FILE_KEYS: [&str; 7] = [
    "certs_dir",
    "tls_authority_file",
    "tls_certificate_file",
    "tls_key_file",
    "tls_client_authority_file",
    "https_certificate_file",
    "https_key_file",
];

#[derive(Debug, Clone)]
pub struct SecurityConfig {
    pub mode: TlsMode,
    /// The operator has not chosen the mode.
    pub is_automatic: bool,
    /// None if TLS is off.
    pub files: Option<NodeFiles>,
    /// Has a directory of certificates for each linked region.
    pub region_certs_dir: Option<PathBuf>,
    pub audit_file: PathBuf,
    /// How long a formerly open node accepts unsigned contexts after it starts to require TLS.
    pub unsigned_contexts_for: Duration,
    pub oidc: Option<Oidc>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsMode {
    Off,
    /// Accepts TLS and plain text. The cluster is still open to everybody who uses plain text.
    Prefer,
    Require,
}

#[derive(Debug, Clone)]
pub struct Oidc {
    pub issuer: String,
    pub audience: String,
    /// The path or URL of the issuer's keys. If it is empty, the node asks the issuer for the URL.
    pub keys: String,
    /// The CA that signs the certificate of that URL, in place of the system's CAs.
    pub keys_authority: Option<PathBuf>,
    /// The file with a bearer token for requests to the issuer.
    pub keys_token: Option<PathBuf>,
    pub algorithms: Vec<String>,
    pub user_claim: String,
    /// If this is not set, a user has the roles of the Starling user with the same name.
    pub roles_claim: Option<String>,
    /// If this is not set, the subject is the user name.
    pub user_map: Option<NameMap>,
    /// If this is not set, the issuer's roles map to Starling's roles of the same names.
    pub role_map: Option<NameMap>,
    pub token_type: TokenType,
}

/// The types of JWT that are accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenType {
    /// All tokens that are not marked as another type.
    Access,
    AccessOrId,
    /// Only tokens that are marked as access tokens, as in RFC 9068.
    MarkedAccess,
}

impl Reader<'_> {
    pub fn security(&mut self, name: Option<&NodeName>) -> SecurityConfig {
        let has_files = FILE_KEYS.iter().any(|key| self.path(key).is_some());
        let words = ["auto", "off", "prefer", "require"];
        let chosen = self.one_of("tls", &words).map(|index| words[index]);
        let mode = match chosen {
            Some("auto") if has_files => TlsMode::Require,
            Some("prefer") => TlsMode::Prefer,
            Some("require") => TlsMode::Require,
            _ => TlsMode::Off,
        };
        let data_dir = self.path("data_dir").unwrap_or_default();
        SecurityConfig {
            mode,
            is_automatic: chosen == Some("auto"),
            files: name.filter(|_| mode != TlsMode::Off).and_then(|name| self.tls_files(name)),
            region_certs_dir: self.path("region_certs_dir").or_else(|| Some(self.path("certs_dir")?.join("regions"))),
            audit_file: self.path("audit_file").unwrap_or_else(|| data_dir.join("audit.log")),
            unsigned_contexts_for: self.any_duration("unsigned_contexts_for"),
            oidc: self.oidc(mode),
        }
    }

    /// The setting for an individual file overrides the corresponding file in `certs_dir`.
    fn tls_files(&mut self, name: &NodeName) -> Option<NodeFiles> {
        let folder = self.path("certs_dir").map(|path| Folder::new(path).node_files(name));
        let mut file = |key, in_folder: Option<&Path>| {
            let file = self.path(key).or_else(|| in_folder.map(Path::to_owned));
            if file.is_none() {
                self.note(key, "is missing: TLS needs it, or `certs_dir`; `starling certs` makes the files".to_owned());
            }
            file
        };
        let authority = file("tls_authority_file", folder.as_ref().map(|files| &*files.authority));
        let certificate = file("tls_certificate_file", folder.as_ref().map(|files| &*files.certificate));
        let key = file("tls_key_file", folder.as_ref().map(|files| &*files.key));
        let client_authority = self.path("tls_client_authority_file").or_else(|| folder?.client_authority);
        let https = self.https_files();
        let allows_root_ca = self.one_of("tls_allow_root_ca", &["on", "off"]) == Some(0);
        Some(NodeFiles {
            authority: authority?,
            certificate: certificate?,
            key: key?,
            client_authority,
            https,
            allows_root_ca,
        })
    }

    fn https_files(&mut self) -> Option<HttpsFiles> {
        match (self.path("https_certificate_file"), self.path("https_key_file")) {
            (Some(certificate), Some(key)) => return Some(HttpsFiles { certificate, key }),
            (Some(_), None) => self.note("https_key_file", "is missing: `https_certificate_file` needs it".to_owned()),
            (None, Some(_)) => self.note("https_certificate_file", "is missing: `https_key_file` needs it".to_owned()),
            (None, None) => {}
        }
        None
    }

    fn oidc(&mut self, mode: TlsMode) -> Option<Oidc> {
        let Some(issuer) = self.given("oidc_issuer") else {
            if ["oidc_audience", "oidc_keys", "oidc_user_map", "oidc_role_map"]
                .iter()
                .any(|key| self.given(key).is_some())
            {
                self.note("oidc_issuer", "is missing: the other settings of OpenID Connect need it".to_owned());
            }
            return None;
        };
        if mode == TlsMode::Off {
            self.note("oidc_issuer", "needs TLS, which is off: set `certs_dir`".to_owned());
        }
        let audience = self.given("oidc_audience").unwrap_or_else(|| {
            self.note("oidc_audience", "is missing: without it, tokens for other services would pass".to_owned());
            String::new()
        });
        let algorithms = self.words("oidc_algorithms").split(',').map(|name| name.trim().to_owned()).collect();
        if self.given("oidc_role_map").is_some() && self.given("oidc_roles_claim").is_none() {
            self.note("oidc_roles_claim", "is missing: oidc_role_map maps the roles in that claim".to_owned());
        }
        Some(Oidc {
            issuer,
            audience,
            keys: self.given("oidc_keys").unwrap_or_default(),
            keys_authority: self.path("oidc_keys_authority_file"),
            keys_token: self.path("oidc_keys_token_file"),
            algorithms,
            user_claim: self.words("oidc_user_claim"),
            roles_claim: self.given("oidc_roles_claim"),
            user_map: self.name_map("oidc_user_map", NameMap::of_users),
            role_map: self.name_map("oidc_role_map", NameMap::of_roles),
            token_type: self.token_type(),
        })
    }

    fn name_map(&mut self, key: &str, parse: fn(&str) -> Result<NameMap, String>) -> Option<NameMap> {
        parse(&self.given(key)?).map_err(|mistake| self.note(key, mistake)).ok()
    }

    fn token_type(&mut self) -> TokenType {
        let chosen = self.one_of("oidc_token_type", &["access", "access-or-id", "at+jwt"]);
        [TokenType::Access, TokenType::AccessOrId, TokenType::MarkedAccess][chosen.unwrap_or(0)]
    }

    pub fn path(&self, key: &str) -> Option<PathBuf> {
        self.given(key).map(PathBuf::from)
    }

    /// An empty value counts as not set, because deployment templates write an empty value for a setting that they
    /// leave out.
    fn given(&self, key: &str) -> Option<String> {
        self.settings.get(key).map(|(value, _)| value.to_owned()).filter(|value| !value.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Mistakes, Settings};

    fn read(pairs: &[(&str, &str)]) -> Result<SecurityConfig, Vec<String>> {
        let flags = [("name", "n1")].iter().chain(pairs).map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let config = Config::from_settings(&Settings::collect(None, std::iter::empty(), flags));
        config.map(|config| config.security).map_err(|Mistakes(all)| all.into_iter().map(|one| one.key).collect())
    }

    #[test]
    fn certificates_turn_tls_on_unless_it_is_turned_off() {
        let mode = |pairs: &[(&str, &str)]| read(pairs).unwrap().mode;
        assert_eq!(mode(&[]), TlsMode::Off);
        assert_eq!(mode(&[("certs_dir", "c")]), TlsMode::Require);
        assert_eq!(mode(&[("certs_dir", "c"), ("tls", "prefer")]), TlsMode::Prefer);
        assert_eq!(mode(&[("certs_dir", "c"), ("tls", "off")]), TlsMode::Off);
    }

    #[test]
    fn listening_beyond_loopback_needs_certificates_or_an_explicit_off() {
        for key in ["listen", "http_listen"] {
            let with = |address, choice| read(&[("advertise", "n1:7401"), (key, address), choice]).map(|_| ());
            for address in ["0.0.0.0:7401", "[::]:7401", "10.0.0.1:7401"] {
                assert_eq!(with(address, ("tls", "auto")).unwrap_err(), ["tls"], "{key} {address}");
                assert_eq!(with(address, ("certs_dir", "")).unwrap_err(), ["tls"], "{key} {address}");
                assert_eq!(with(address, ("certs_dir", "c")), Ok(()));
                assert_eq!(with(address, ("tls", "off")), Ok(()));
            }
            for address in ["127.0.0.2:7401", "[::1]:7401", "[::ffff:127.0.0.1]:7401"] {
                assert_eq!(with(address, ("tls", "auto")), Ok(()), "{key} {address}");
            }
        }
    }

    #[test]
    fn the_setting_of_a_file_overrides_the_folder() {
        let files = read(&[("certs_dir", "c"), ("tls_key_file", "k.pem")]).unwrap().files.unwrap();
        assert_eq!((files.certificate, files.key), ("c/node-n1.crt".into(), "k.pem".into()));
    }

    #[test]
    fn the_certificates_of_regions_are_in_certs_dir_by_default() {
        let directory = |pairs: &[(&str, &str)]| read(pairs).unwrap().region_certs_dir;
        assert_eq!(directory(&[("certs_dir", "c")]), Some("c/regions".into()));
        assert_eq!(directory(&[("certs_dir", "c"), ("region_certs_dir", "r")]), Some("r".into()));
    }

    #[test]
    fn a_single_file_is_a_mistake_and_does_not_leave_the_node_open() {
        assert_eq!(read(&[("tls_key_file", "k.pem")]).unwrap_err(), ["tls_authority_file", "tls_certificate_file"]);
    }

    #[test]
    fn a_certificate_for_https_needs_its_key_and_the_files_of_the_node() {
        assert_eq!(read(&[("certs_dir", "c"), ("https_certificate_file", "h")]).unwrap_err(), ["https_key_file"]);
        assert_eq!(read(&[("certs_dir", "c"), ("https_key_file", "k")]).unwrap_err(), ["https_certificate_file"]);
        let missing = read(&[("https_certificate_file", "h"), ("https_key_file", "k")]).unwrap_err();
        assert_eq!(missing, ["tls_authority_file", "tls_certificate_file", "tls_key_file"]);
    }

    #[test]
    fn faults_cannot_be_injected_with_tls() {
        assert_eq!(read(&[("certs_dir", "c"), ("tls", "prefer"), ("chaos", "true")]).unwrap_err(), ["chaos"]);
    }

    #[test]
    fn a_map_of_roles_needs_their_claim() {
        let oidc = [("certs_dir", "c"), ("oidc_issuer", "https://id.example"), ("oidc_audience", "db")];
        assert_eq!(read(&[&oidc[..], &[("oidc_role_map", "a -> b")]].concat()).unwrap_err(), ["oidc_roles_claim"]);
    }

    #[test]
    fn trusted_proxies_are_addresses_or_ranges_but_not_everybody() {
        assert!(read(&[("http_trusted_proxies", "10.0.0.1, 10.1.0.0/16,fd00::/8,")]).is_ok());
        for wrong in ["proxy.example", "10.0.0.1:80", "10.0.0.0/33", "0.0.0.0/0", "::/0"] {
            assert_eq!(read(&[("http_trusted_proxies", wrong)]).unwrap_err(), ["http_trusted_proxies"], "{wrong}");
        }
    }

    #[test]
    fn openid_connect_needs_tls_and_an_audience() {
        assert_eq!(read(&[("oidc_issuer", "https://id.example")]).unwrap_err(), ["oidc_issuer", "oidc_audience"]);
    }
}
