//! TLS to another region. A node logs in there as a user, because a node's certificate has all permissions.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustls::ClientConfig;
use starling_proto::hello::{Hello, HelloError, ServerHello};
use starling_proto::login::Login;
use starling_proto::network::{BoxedStream, Network};

use crate::dialer::{Dialer, EXTRA_TIME};
use crate::{Folder, PlainText, SecurityError};

const ADVICE: &str = "run `starling certs client USER` in the other region, and copy that region's nodes-authority.crt, \
                      client-USER.crt and client-USER.key into this directory on each node";

/// Dials the nodes of another region with mutual TLS. It never falls back to plain text.
pub struct RegionNetwork {
    config: Arc<ClientConfig>,
    inner: Arc<dyn Network>,
    login: Login,
}

impl RegionNetwork {
    /// Reads the other region's node CA and one user's certificate, named as in a [`Folder`]. Blocks on the disk.
    ///
    /// # Errors
    /// The directory does not have the certificate of exactly one user, or a file cannot be used.
    pub fn load(directory: &Path, inner: Arc<dyn Network>) -> Result<RegionNetwork, SecurityError> {
        let folder = Folder::new(directory);
        let users = folder.users().map_err(with_advice)?;
        let problem = match &users[..] {
            [user] => {
                let config = folder.client_files(Some(user)).load().map_err(with_advice)?;
                return Ok(RegionNetwork { config, inner, login: Login::Certificate });
            }
            [] => format!("has no certificate of a user: {ADVICE}"),
            _ => "has the certificates of several users: keep only the files of the link's user".to_owned(),
        };
        Err(SecurityError::unusable(directory, problem))
    }

    fn dialer<'a>(&'a self, address: &'a str) -> Dialer<'a> {
        let config = Arc::clone(&self.config);
        Dialer { network: &*self.inner, config, login: &self.login, plain: PlainText::Refused, address }
    }
}

impl Network for RegionNetwork {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        self.dialer(address).connect().boxed()
    }

    fn extra_time(&self) -> Duration {
        EXTRA_TIME
    }

    fn open<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
    ) -> BoxFuture<'a, Result<(BoxedStream, ServerHello), HelloError>> {
        self.dialer(address).open(hello).boxed()
    }
}

/// The usual advice for a missing file is to make it, but these files come from the other region.
fn with_advice(error: SecurityError) -> SecurityError {
    let is_not_found = error.is_not_found();
    match error {
        SecurityError::Missing { path, .. } | SecurityError::Read { path, .. } if is_not_found => {
            SecurityError::Missing { path, advice: ADVICE.to_owned() }
        }
        other => other,
    }
}
