//! Configures the client of an object store from the environment.

use std::env;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::prefix::PrefixStore;
use object_store::{Certificate, ObjectStore};

use super::Store;
use super::address::{Remote, Service};
use super::federation::Federation;
use super::http::Connector;

/// A larger file of certificates or credentials is refused.
const MAX_FILE_BYTES: u64 = 4 << 20;

pub(super) fn open(remote: &Remote) -> object_store::Result<Store> {
    check_variables(remote.service)?;
    match remote.service {
        Service::S3 => open_s3(remote, Some(Checksum::SHA256)),
        Service::Gcs => {
            let mut builder = GoogleCloudStorageBuilder::from_env().with_bucket_name(&remote.bucket);
            if let Some(federation) = Federation::configured_in(&builder)? {
                builder = builder.with_credentials(Arc::new(federation));
            }
            Ok(below(builder.with_http_connector(Connector::default()).build()?, remote))
        }
        Service::Azure => {
            let builder = MicrosoftAzureBuilder::from_env().with_container_name(&remote.bucket);
            Ok(below(builder.with_http_connector(Connector::default()).build()?, remote))
        }
    }
}

/// Uploads carry `checksum`, unless `AWS_CHECKSUM_ALGORITHM` names an algorithm.
pub(super) fn open_s3(remote: &Remote, checksum: Option<Checksum>) -> object_store::Result<Store> {
    let mut builder = AmazonS3Builder::from_env().with_bucket_name(&remote.bucket);
    if let Some(checksum) = checksum.filter(|_| builder.get_config_value(&AmazonS3ConfigKey::Checksum).is_none()) {
        builder = builder.with_checksum_algorithm(checksum);
    }
    let bundle = env::var_os("AWS_CA_BUNDLE").filter(|path| !path.is_empty());
    let extra_cas = bundle.map(|path| read_ca_bundle(path.as_ref())).transpose()?.unwrap_or_default();
    Ok(below(builder.with_http_connector(Connector { extra_cas }).build()?, remote))
}

pub(super) fn read_small_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other("the file is larger than 4 MiB"));
    }
    Ok(bytes)
}

/// `object_store` panics if it cannot put these variables into a request. A secret from a file often ends with a line break.
fn check_variables(service: Service) -> object_store::Result<()> {
    let names: &[&str] = match service {
        Service::S3 => &[
            "AWS_ACCESS_KEY_ID",
            "AWS_SESSION_TOKEN",
            "AWS_REGION",
            "AWS_DEFAULT_REGION",
            "AWS_ENDPOINT",
            "AWS_ENDPOINT_URL",
            "AWS_ENDPOINT_URL_S3",
        ],
        Service::Azure => &["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_TOKEN", "AZURE_STORAGE_ENDPOINT"],
        Service::Gcs => &["GOOGLE_BEARER_TOKEN"],
    };
    for name in names {
        let mistake = match env::var(name) {
            Ok(value) if value.contains(char::is_control) => "has a line break or another control character: remove it",
            Ok(value) if name.contains("ENDPOINT") && !value.contains("://") => "has to begin with https:// or http://",
            _ => continue,
        };
        return Err(object_store::Error::Generic { store: "Config", source: format!("{name} {mistake}").into() });
    }
    Ok(())
}

fn below(store: impl ObjectStore, remote: &Remote) -> Store {
    Arc::new(PrefixStore::new(store, remote.prefix.as_str()))
}

fn read_ca_bundle(path: &Path) -> object_store::Result<Vec<Certificate>> {
    let invalid = |reason: &str| object_store::Error::Generic {
        store: "S3",
        source: format!("AWS_CA_BUNDLE has to name a file of PEM certificates: {reason}").into(),
    };
    let pem = read_small_file(path).map_err(|error| invalid(&error.to_string()))?;
    let certificates = Certificate::from_pem_bundle(&pem).ok().filter(|certificates| !certificates.is_empty());
    certificates.ok_or_else(|| invalid("the file has other contents"))
}
