//! Certificates, users and the audit log of a secure cluster.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use serde_json::Value;
use starling_client::{Client, ClientError, ClientTls, ControlClient, Login, Secret};
use starling_core::name::{RoleName, UserName};
use starling_local::NodeState;
use starling_proto::access::{AccessReply, AccessRequest, NewToken};
use starling_security::{AUTHORITY_LIFETIME, CERTIFICATE_LIFETIME, Folder};

use super::{CALL_TIMEOUT, Cluster};
use crate::eventually;

/// The timeout of a change of users or roles, for which a node may hash a password and wait for the other members.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

pub fn password_login(user: &str, password: &str) -> Login {
    Login::Password { user: user.parse().unwrap(), password: Secret::new(password) }
}

impl Cluster {
    /// The certificates of both CAs, of all nodes and of root. They are created at the first call.
    pub fn certs(&self) -> &Folder {
        self.certs.get_or_init(|| {
            let folder = Folder::new(self.dir().join("test-certs"));
            folder.create_authorities(AUTHORITY_LIFETIME).unwrap();
            for index in 1..=self.size() {
                folder.create_node(&Cluster::name(index), &[], CERTIFICATE_LIFETIME).unwrap();
            }
            folder.create_client(&UserName::root(), CERTIFICATE_LIFETIME).unwrap();
            folder
        })
    }

    /// Sets `tls` and `certs_dir` for nodes that start from now on. They are set as environment variables, so a flag
    /// overrides them.
    pub fn set_tls(&mut self, mode: &str) {
        let folder = self.certs().path().to_str().unwrap().to_owned();
        self.variables
            .extend([("STARLING_TLS".to_owned(), mode.to_owned()), ("STARLING_CERTS_DIR".to_owned(), folder)]);
        self.set_launch(self.launch.clone());
    }

    /// Makes the harness open all new connections with TLS, as root. This also applies to clients that were created
    /// earlier.
    pub fn use_tls(&self) {
        self.dialer.tls.get_or_init(|| self.tls_of("root"));
    }

    /// Like [`Cluster::use_tls`], for a cluster whose CA file has a root above another CA.
    pub fn use_tls_with_root_ca(&self) {
        self.dialer.tls.get_or_init(|| self.tls_of("root").allow_root_ca(true));
    }

    /// None while the harness uses plain text.
    pub(crate) fn own_tls(&self) -> Option<&ClientTls> {
        self.dialer.tls.get()
    }

    /// TLS settings that log in with this user's certificate, which is created if it is missing. The user need not
    /// exist.
    pub fn tls_of(&self, user: &str) -> ClientTls {
        if !self.certs().path().join(format!("client-{user}.crt")).exists() {
            self.certs().create_client(&user.parse().unwrap(), CERTIFICATE_LIFETIME).unwrap();
        }
        ClientTls::from_folder(self.certs().path(), user).unwrap()
    }

    /// A login without a client certificate.
    pub fn tls_with(&self, login: Login) -> ClientTls {
        ClientTls::new(self.certs().client_files(None), login).unwrap()
    }

    /// A client with the certificate of this user.
    pub async fn client_of(&self, user: &str) -> Client {
        self.client_with(self.tls_of(user)).await.unwrap()
    }

    pub async fn client_with(&self, tls: ClientTls) -> Result<Client, ClientError> {
        Client::connect_tls(self.addresses.iter().cloned(), tls).await
    }

    /// The role that [`Cluster::add_user`] makes for this user.
    pub fn role_of(user: &str) -> RoleName {
        format!("of-{}", user.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-")).parse().unwrap()
    }

    /// Adds a user, with a role of its own if there are grants. Returns when every running member serves the user.
    pub async fn add_user(&self, name: &str, grants: &[&str], password: Option<&str>) {
        let roles: BTreeSet<RoleName> = (!grants.is_empty()).then(|| Cluster::role_of(name)).into_iter().collect();
        for role in roles.iter().cloned() {
            let grants = grants.iter().map(|grant| grant.parse().unwrap()).collect();
            self.change_access(AccessRequest::SetRole { role, grants }).await;
        }
        let (user, password) = (name.parse().unwrap(), password.map(Secret::new));
        self.change_access(AccessRequest::AddUser { user, roles, password }).await;
        self.wait_known(name).await;
    }

    /// Returns when every running member has the token.
    pub async fn create_token(&self, user: &str, lifetime: Duration) -> NewToken {
        let request = AccessRequest::CreateToken { user: user.parse().unwrap(), lifetime, label: "test".to_owned() };
        let token = self.change_access(request).await.token.unwrap();
        for index in self.answering() {
            eventually("the node has the token", || async {
                let accounts = async { self.control(index).await?.accounts(CALL_TIMEOUT).await };
                let tokens = accounts.await.map_err(|error| error.to_string())?.tokens;
                if tokens.iter().any(|known| known.id == token.id) {
                    Ok(())
                } else {
                    Err(format!("n{index}: {tokens:?}"))
                }
            })
            .await;
        }
        token
    }

    /// Makes a change as root, through the first running member.
    pub async fn change_access(&self, request: AccessRequest) -> AccessReply {
        let through = self.answering()[0];
        let changed = eventually("the node takes changes", || async {
            match self.change_access_through(through, request.clone()).await {
                Err(error @ ClientError::Unavailable { .. }) => Err(error.to_string()),
                changed => Ok(changed),
            }
        });
        changed.await.unwrap_or_else(|error| panic!("{request}: {error}"))
    }

    pub async fn change_access_through(
        &self,
        index: usize,
        request: AccessRequest,
    ) -> Result<AccessReply, ClientError> {
        self.control(index).await?.change_access(request, CHANGE_TIMEOUT).await
    }

    /// The complete lines of a node's current audit file.
    pub fn audit_lines(&self, index: usize) -> Vec<Value> {
        let text = fs::read_to_string(self.data_dir(index).join("audit.log")).unwrap_or_default();
        let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        lines.map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))).collect()
    }

    /// Waits until the user can log in at every running member. If a certificate had to be created for that, it is
    /// removed again, because the CLI would prefer it to a password.
    async fn wait_known(&self, user: &str) {
        let (certificate, key) = self.certs().client_files(Some(&user.parse().unwrap())).identity.unwrap();
        let (had_certificate, tls) = (certificate.exists(), self.tls_of(user));
        for index in self.answering() {
            eventually("the node knows the user", || async {
                ControlClient::connect_over(&tls, self.address(index))
                    .await
                    .map(drop)
                    .map_err(|error| error.to_string())
            })
            .await;
        }
        if !had_certificate {
            fs::remove_file(certificate).and_then(|()| fs::remove_file(key)).unwrap();
        }
    }

    /// The members that run, and are not paused.
    fn answering(&self) -> Vec<usize> {
        let runs = |index: &usize| matches!(self.processes.view().state(*index).unwrap(), NodeState::Running { .. });
        self.up.iter().copied().filter(runs).collect()
    }
}
