//! The Rust client and the CLI keep working when their token, password or certificate is renewed.
//!
//! Most of these tests revoke a token instead of waiting for its expiry. A node treats both alike.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use starling_client::{Client, ClientTls, ControlClient, Login, LoginSource, Secret};
use starling_proto::access::{AccessRequest, NewToken};
use starling_security::{CERTIFICATE_LIFETIME, write_secret};
use starling_tests::{Cluster, Starling, blocking, eventually};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use crate::security::WITHIN;

const HOUR: Duration = Duration::from_secs(3600);
const PASSWORD: &str = "correct horse battery";

/// A node, and the file with the current token of its user alice.
struct Setup {
    cluster: Cluster,
    file: PathBuf,
    token: NewToken,
}

/// A data connection and a control connection, both of which have been used.
struct Open {
    client: Client,
    control: ControlClient,
}

/// A command that is killed at the end of its test.
struct Running(Child);

impl Setup {
    async fn start() -> Setup {
        let cluster = Cluster::start_secure(1).await;
        cluster.add_user("alice", &["read:*", "write:*", "list:*", "metrics"], Some(PASSWORD)).await;
        let (token, file) = (cluster.create_token("alice", HOUR).await, cluster.certs().path().join("alice.token"));
        write_secret(&file, token.token.expose().as_bytes()).unwrap();
        Setup { cluster, file, token }
    }

    async fn renew_token(&mut self) {
        let old = std::mem::replace(&mut self.token, self.cluster.create_token("alice", HOUR).await);
        write_secret(&self.file, self.token.token.expose().as_bytes()).unwrap();
        self.cluster.change_access(AccessRequest::RevokeToken(old.id)).await;
    }

    fn tls(&self, source: LoginSource) -> ClientTls {
        ClientTls::with_source(self.cluster.certs().client_files(None), source).unwrap()
    }

    async fn open(&self, tls: ClientTls) -> Result<Open, String> {
        let client = self.cluster.client_with(tls).await.map_err(|error| error.to_string())?.with_timeout(WITHIN);
        let control = client.control(self.cluster.address(1)).await.map_err(|error| error.to_string())?;
        Ok(Open { client, control })
    }

    /// Starts a command that logs in with the token file.
    fn spawn(&self, args: &[&str]) -> Running {
        let mut command = Starling::of(&self.cluster).command(args);
        command.arg("--token-file").arg(&self.file).stdin(Stdio::piped()).stdout(Stdio::piped());
        Running(command.spawn().unwrap())
    }

    /// The successful writes over this protocol.
    async fn writes(&self, protocol: &str) -> f64 {
        let labels = format!(r#"consistency="default",outcome="ok",protocol="{protocol}",verb="put""#);
        self.cluster.http(1).metric(&format!("starling_requests_total{{{labels}")).await
    }

    async fn wait_for_more_writes(&self, protocol: &str, before: f64) {
        let has_more = || async { (self.writes(protocol).await > before).then_some(()).ok_or_else(String::new) };
        eventually("the command writes", has_more).await;
    }
}

impl Open {
    async fn assert_works(&self) {
        assert_eq!(self.client.bucket("carts").unwrap().put("k", "v").await.unwrap().attempts(), 1);
        assert_eq!(self.control.whoami(WITHIN).await.unwrap().user.unwrap(), "alice");
    }

    async fn assert_denied(&self, reason: &str) {
        let read = self.client.bucket("carts").unwrap().get("k").await;
        for error in [read.unwrap_err(), self.control.whoami(WITHIN).await.unwrap_err()] {
            assert!(error.is_denied() && error.to_string().contains(reason), "{error}");
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn open_connections_follow_a_token_file_and_say_why_it_cannot_be_read() {
    let mut setup = Setup::start().await;
    let tls = setup.tls(LoginSource::token_file(&setup.file).unwrap());
    let open = setup.open(tls.clone()).await.unwrap();
    setup.renew_token().await;
    open.assert_works().await;

    // Empty the file, as a tool does for a moment when it rewrites the file in place.
    write_secret(&setup.file, b"").unwrap();
    setup.open(tls).await.expect("the last token stays in use").assert_works().await;
    setup.cluster.change_access(AccessRequest::RevokeToken(setup.token.id)).await;
    open.assert_denied("alice.token is empty").await;
    write_secret(&setup.file, setup.cluster.create_token("alice", HOUR).await.token.expose().as_bytes()).unwrap();
    open.assert_works().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn open_connections_follow_a_password_file() {
    let (setup, user) = (Setup::start().await, || "alice".parse().unwrap());
    write_secret(&setup.file, PASSWORD.as_bytes()).unwrap();
    let tls = setup.tls(LoginSource::password_file(user(), &setup.file).unwrap());
    let open = eventually("the client connects", || setup.open(tls.clone())).await;
    let password = Some(Secret::new("a new password"));
    setup.cluster.change_access(AccessRequest::SetPassword { user: user(), password }).await;
    write_secret(&setup.file, b"a new password").unwrap();
    open.assert_works().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn open_connections_follow_a_callback_and_report_its_error() {
    let mut setup = Setup::start().await;
    let issued = Arc::new(Mutex::new(Ok(setup.token.token.clone())));
    let present = Arc::clone(&issued);
    let source = LoginSource::callback(move || std::future::ready(present.lock().unwrap().clone().map(Login::Token)));
    let open = setup.open(setup.tls(source.await.unwrap())).await.unwrap();
    *issued.lock().unwrap() = Err("the issuer is down");
    setup.renew_token().await;
    open.assert_denied("the callback has failed: the issuer is down").await;
    *issued.lock().unwrap() = Ok(setup.token.token.clone());
    open.assert_works().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_for_administration_outlives_its_certificate() {
    let setup = Setup::start().await;
    let (cluster, tls) = (&setup.cluster, setup.cluster.tls_of("alice"));
    let (open, witness) = eventually("a certificate is used before it expires", || async {
        cluster.certs().renew("client-alice", Duration::from_secs(3)).unwrap();
        let witness = cluster.try_log_in(1, &tls).await.map_err(|refusal| format!("{refusal:?}"))?;
        Ok((setup.open(tls.clone()).await?, witness))
    })
    .await;
    cluster.certs().renew("client-alice", CERTIFICATE_LIFETIME).unwrap();
    let has_expired = || async { witness.read("carts").await.kind().ok_or_else(String::new) };
    eventually("the first certificate has expired", has_expired).await;
    open.assert_works().await;
}

/// A node closes a connection whose credentials are no longer valid. That can happen while a command waits for the user
/// to confirm a plan.
#[tokio::test(flavor = "multi_thread")]
async fn a_closed_connection_for_administration_is_opened_again_but_not_to_a_restarted_node() {
    let mut setup = Setup::start().await;
    let (relay, node) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), setup.cluster.address(1).to_owned());
    let (address, (close, mut closes)) = (relay.local_addr().unwrap().to_string(), mpsc::channel(1));
    tokio::spawn(async move {
        while let Ok((mut from, _)) = relay.accept().await {
            let mut to = TcpStream::connect(&node).await.unwrap();
            tokio::select! {
                _ = tokio::io::copy_bidirectional(&mut from, &mut to) => {}
                _ = closes.recv() => {}
            }
        }
    });
    let control = ControlClient::connect_over(&setup.cluster.tls_of("root"), &address).await.unwrap();
    let whoami = || async { control.whoami(WITHIN).await.map_err(|error| error.to_string()) };
    close.send(()).await.unwrap();
    // Wait until the relay has taken the message, which frees the channel's capacity.
    drop(close.reserve().await);
    eventually("it has connected again", whoami).await;

    setup.cluster.stop(1);
    setup.cluster.restart(1).await;
    assert!(whoami().await.is_err() && whoami().await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shell_and_top_outlive_their_first_token() {
    let mut setup = Setup::start().await;
    let mut shell = setup.spawn(&["shell", "-o", "json"]);
    let mut top = setup.spawn(&["node", "top", "--every", "200ms", "-o", "json"]);
    let [mut answers, mut looks] =
        [&mut shell, &mut top].map(|run| BufReader::new(run.0.stdout.take().unwrap()).lines());
    for _ in 0..2 {
        writeln!(shell.0.stdin.as_ref().unwrap(), "whoami").unwrap();
        assert!(blocking(|| answers.next()).expect("the shell goes on").unwrap().contains("alice"));
        blocking(|| looks.next()).expect("top goes on").unwrap();
        setup.renew_token().await;
    }
    // `top` must keep running; it would exit if no node answered. Read several lines, because some may date from before
    // the renewal.
    assert_eq!(blocking(|| looks.take(8).count()), 8);
    assert!(top.0.try_wait().unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_outlives_its_first_token() {
    const KEYS: usize = 24;
    let mut setup = Setup::start().await;
    let carts = setup.cluster.patient_client().await.bucket("carts").unwrap();
    for key in 0..KEYS {
        // The values are larger than a pipe's buffer, so the export blocks until the test reads. They are also too
        // large for the scan to read them ahead.
        carts.put(key.to_string(), "v".repeat(300_000)).await.unwrap();
    }
    let mut export = setup.spawn(&["export", "carts", "--concurrency", "1"]);
    let mut values =
        BufReader::new(export.0.stdout.take().unwrap()).lines().filter(|line| line.as_ref().unwrap().contains("vvv"));
    blocking(|| values.next()).unwrap().unwrap();
    setup.renew_token().await;
    assert_eq!(blocking(|| values.count()), KEYS - 1);
    assert!(blocking(|| export.0.wait()).unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_outlives_its_first_token() {
    let mut setup = Setup::start().await;
    let rows: String = (0..100_000).map(|key| format!("{{\"id\":{key}}}\n")).collect();
    let rows = Starling::of(&setup.cluster).file("rows.jsonl", &rows);
    let _import = setup.spawn(&["import", "carts", &rows, "--key", "id", "--concurrency", "1"]);
    setup.wait_for_more_writes("native", 0.0).await;
    setup.renew_token().await;
    // Wait for more than one further write, because one may already have been in flight.
    setup.wait_for_more_writes("native", setup.writes("native").await + 1.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_benchmark_over_http_has_no_errors_when_its_token_is_renewed() {
    let mut setup = Setup::start().await;
    let flags = ["--keys", "4", "--clients", "2", "--warm-up", "0s", "--duration", "1500ms", "--timeout", "30s"];
    for version in ["1.1", "2"] {
        let before = setup.writes("http").await;
        let mut bench = setup.spawn(&[&["bench", "-o", "json", "--http", version][..], &flags].concat());
        setup.wait_for_more_writes("http", before).await;
        setup.renew_token().await;
        let report: Value = blocking(|| serde_json::from_reader(bench.0.stdout.take().unwrap())).unwrap();
        assert_eq!(report["errors"], json!([]), "{report}");
    }
}
