//! Passwords, tokens and certificates over the native protocol: who gets in, and when a login ends.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use starling_client::{ClientTls, ControlClient, Login, Secret};
use starling_proto::access::{AccessCommand, AccessRequest, LoginMethod};
use starling_proto::control::call;
use starling_proto::login::{Denied, DeniedKind};
use starling_proto::network::{BoxedStream, Network};
use starling_security::CERTIFICATE_LIFETIME;
use starling_tests::{Admission, Cluster, UserConnection, eventually, password_login};

use crate::security::WITHIN;

const HOUR: Duration = Duration::from_secs(3600);
/// The lifetime of a credential that expires during its test. If the machine is too slow to use it in time, the test
/// creates a new credential.
const MOMENT: Duration = Duration::from_secs(3);
const PASSWORD: &str = "correct horse battery";

/// A network over which a client does not reconnect after the node has closed its connection.
struct OneLogin(ClientTls);

impl Network for OneLogin {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        self.0.connect(address)
    }

    fn extra_time(&self) -> Duration {
        self.0.extra_time()
    }
}

/// A secure cluster in which alice may read and write `carts`, and has the password [`PASSWORD`].
async fn cluster_with_alice(nodes: usize) -> Cluster {
    let cluster = Cluster::start_secure(nodes).await;
    cluster.add_user("alice", &["read:carts", "write:carts"], Some(PASSWORD)).await;
    cluster
}

fn by_password(cluster: &Cluster, user: &str, password: &str) -> ClientTls {
    cluster.tls_with(password_login(user, password))
}

fn by_token(cluster: &Cluster, token: &str) -> ClientTls {
    cluster.tls_with(Login::Token(Secret::new(token)))
}

async fn refusal_of(cluster: &Cluster, tls: &ClientTls) -> Denied {
    let denied = cluster.log_in(1, tls).await.err().expect("the login is refused");
    assert_eq!(denied.kind, DeniedKind::Unauthenticated, "{denied}");
    denied
}

async fn reads(connection: &UserConnection) -> Result<(), DeniedKind> {
    Admission::settled(|| connection.read("carts")).await.map_err(|denied| denied.kind)
}

async fn wait_denied(connection: &UserConnection, kind: DeniedKind) {
    eventually("the open connection is denied", || async {
        let admission = connection.read("carts").await;
        if admission.kind() == Some(kind) { Ok(()) } else { Err(format!("{admission:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_a_password_and_a_token_log_in_the_same_user() {
    let cluster = cluster_with_alice(1).await;
    let token = cluster.create_token("alice", HOUR).await.token;
    let logins = [
        (cluster.tls_of("alice"), LoginMethod::Certificate),
        (by_password(&cluster, "alice", PASSWORD), LoginMethod::Password),
        (by_token(&cluster, token.expose()), LoginMethod::Token),
    ];
    for (tls, method) in logins {
        let connect = || async { cluster.client_with(tls.clone()).await.map_err(|error| error.to_string()) };
        let client = eventually("the client connects", connect).await.with_timeout(WITHIN);
        client.bucket("carts").unwrap().put("k", method.as_str()).await.unwrap();
        assert!(client.bucket("salaries").unwrap().get("k").await.unwrap_err().is_denied());
        let whoami = client.control(cluster.address(1)).await.unwrap().whoami(WITHIN).await.unwrap();
        assert_eq!((whoami.user.as_deref(), whoami.method), (Some("alice"), method));
        assert_eq!(whoami.roles, [Cluster::role_of("alice")].into());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_certificate_of_an_unknown_user_is_a_denial_and_not_a_node_that_is_down() {
    let cluster = Cluster::start_secure(1).await;
    let stranger = cluster.tls_of("stranger");
    assert_eq!(refusal_of(&cluster, &stranger).await.message, "permission denied: there is no user stranger");
    let of_control = ControlClient::connect_over(&stranger, cluster.address(1)).await.err().unwrap();
    let of_client = cluster.client_with(stranger).await.err().unwrap();
    for error in [of_control, of_client] {
        assert!(error.is_denied() && error.to_string().contains("no user stranger"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_password_gets_the_same_answer_as_an_unknown_user() {
    let cluster = cluster_with_alice(1).await;
    cluster.add_user("bob", &["read"], None).await;
    let wrong = refusal_of(&cluster, &by_password(&cluster, "alice", "a wrong password")).await;
    for (user, password) in [("nobody", PASSWORD), ("bob", PASSWORD), ("bob", ""), ("root", PASSWORD), ("alice", "")] {
        assert_eq!(refusal_of(&cluster, &by_password(&cluster, user, password)).await, wrong, "{user}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_wrong_passwords_are_throttled_and_hold_up_no_other_user() {
    let cluster = cluster_with_alice(1).await;
    cluster.add_user("bob", &["read:carts"], Some("the password of bob")).await;
    let connect = || async {
        cluster.client_with(by_password(&cluster, "alice", PASSWORD)).await.map_err(|error| error.to_string())
    };
    let carts = eventually("alice is logged in", connect).await.with_timeout(WITHIN).bucket("carts").unwrap();
    let (began, hashed, throttled, is_over) = (Instant::now(), Cell::new(0), Cell::new(0), Cell::new(false));
    let is_bob_in = Cell::new(false);

    let guess = async |number: u64| {
        let tls = by_password(&cluster, "alice", &format!("wrong password {number}"));
        match cluster.try_log_in(1, &tls).await.err().expect("a wrong password is refused").kind() {
            Some(DeniedKind::Unauthenticated) => hashed.set(hashed.get() + 1),
            Some(DeniedKind::Throttled) => throttled.set(throttled.get() + 1),
            Some(DeniedKind::Forbidden | DeniedKind::NotReady) | None => {}
        }
    };
    let guesses = async {
        // The guesses continue until bob has logged in, so his login succeeds during the attack.
        let numbers = (0..).take_while(|number| *number < 1000 || !is_bob_in.get());
        stream::iter(numbers).for_each_concurrent(8, guess).await;
        is_over.set(true);
    };
    let requests = async {
        for round in (0..).take_while(|round| *round == 0 || !is_over.get()) {
            carts.put(format!("k{round}"), "v").await.unwrap();
            assert!(carts.get(format!("k{round}")).await.unwrap().is_found());
        }
    };
    let bob = async {
        let is_throttled = || async { if throttled.get() > 0 { Ok(()) } else { Err("none is".to_owned()) } };
        eventually("guesses are throttled", is_throttled).await;
        let bob = cluster.log_in(1, &by_password(&cluster, "bob", "the password of bob")).await.unwrap();
        assert_eq!(reads(&bob).await, Ok(()));
        is_bob_in.set(true);
    };
    tokio::join!(guesses, requests, bob);

    let (hashed, throttled) = (hashed.get(), throttled.get());
    println!("{hashed} hashed and {throttled} throttled in {:.1?}", began.elapsed());
    // The throttle allows a burst of five hashes, and then one per second.
    assert!(hashed <= 5 + began.elapsed().as_secs() + 1 && throttled > 500, "{hashed} hashed, {throttled} throttled");
    cluster.log_in(1, &by_password(&cluster, "alice", PASSWORD)).await.expect("the throttle ends");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_altered_token_is_refused_and_a_revoked_one_also_on_its_open_connection() {
    let cluster = cluster_with_alice(1).await;
    let (created, other) = (cluster.create_token("alice", HOUR).await, cluster.create_token("alice", HOUR).await);
    let token = created.token.expose();
    let mut altered: Vec<String> = vec![token[..token.len() - 1].to_owned(), format!("{token}A"), "stl_".to_owned()];
    altered.push(token.replace(&created.id.to_string(), &other.id.to_string()));
    for at in [0, 4, token.len() / 2, token.len() - 1] {
        let letter = if &token[at..=at] == "0" { "4" } else { "0" };
        altered.push(format!("{}{letter}{}", &token[..at], &token[at + 1..]));
    }
    for altered in altered {
        refusal_of(&cluster, &by_token(&cluster, &altered)).await;
    }

    let open = cluster.log_in(1, &by_token(&cluster, token)).await.unwrap();
    assert_eq!(reads(&open).await, Ok(()));
    cluster.change_access(AccessRequest::RevokeToken(created.id)).await;
    assert_eq!(reads(&open).await, Err(DeniedKind::Unauthenticated));
    refusal_of(&cluster, &by_token(&cluster, token)).await;
    cluster.log_in(1, &by_token(&cluster, other.token.expose())).await.expect("the other token still works");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_token_is_refused_also_on_its_open_connection() {
    let cluster = cluster_with_alice(1).await;
    let (tls, open) = eventually("a token is used before it expires", || async {
        let create =
            AccessRequest::CreateToken { user: "alice".parse().unwrap(), lifetime: MOMENT, label: String::new() };
        let tls = by_token(&cluster, cluster.change_access(create).await.token.unwrap().token.expose());
        let open = cluster.log_in(1, &tls).await.map_err(|denied| denied.message)?;
        Ok((tls, open))
    })
    .await;
    wait_denied(&open, DeniedKind::Unauthenticated).await;
    assert_eq!(refusal_of(&cluster, &tls).await.message, "permission denied: the token has expired");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_outlives_its_certificate_if_the_files_were_renewed() {
    let cluster = cluster_with_alice(1).await;
    let tls = cluster.tls_of("alice");
    let (client, open) = eventually("a certificate is used before it expires", || async {
        cluster.certs().renew("client-alice", MOMENT).unwrap();
        let open = cluster.try_log_in(1, &tls).await.map_err(|refusal| format!("{refusal:?}"))?;
        Ok((cluster.client_with(tls.clone()).await.map_err(|error| error.to_string())?, open))
    })
    .await;
    cluster.certs().renew("client-alice", CERTIFICATE_LIFETIME).unwrap();
    wait_denied(&open, DeniedKind::Unauthenticated).await;
    let stored = client.with_timeout(WITHIN).bucket("carts").unwrap().put("k", "v").await.unwrap();
    assert_eq!(stored.attempts(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_password_a_revoked_role_and_a_removal_take_effect_on_open_connections_to_another_node() {
    let cluster = cluster_with_alice(3).await;
    let (user, token) = (|| "alice".parse().unwrap(), cluster.create_token("alice", HOUR).await.token);
    let with_password = cluster.log_in(3, &by_password(&cluster, "alice", PASSWORD)).await.unwrap();
    let with_token = cluster.log_in(3, &by_token(&cluster, token.expose())).await.unwrap();
    let with_certificate = cluster.log_in(3, &cluster.tls_of("alice")).await.unwrap();
    let carts = cluster.client_of("alice").await.with_timeout(WITHIN).bucket("carts").unwrap();
    assert_eq!(reads(&with_password).await, Ok(()));

    cluster
        .change_access(AccessRequest::SetPassword { user: user(), password: Some(Secret::new("a new password")) })
        .await;
    wait_denied(&with_password, DeniedKind::Unauthenticated).await;
    assert_eq!((reads(&with_token).await, reads(&with_certificate).await), (Ok(()), Ok(())));
    assert!(cluster.log_in(3, &by_password(&cluster, "alice", PASSWORD)).await.is_err());
    let with_password = cluster.log_in(3, &by_password(&cluster, "alice", "a new password")).await.unwrap();
    let all = [with_password, with_token, with_certificate];

    cluster.change_access(AccessRequest::RevokeRoles { user: user(), roles: [Cluster::role_of("alice")].into() }).await;
    for connection in &all {
        wait_denied(connection, DeniedKind::Forbidden).await;
    }
    cluster.change_access(AccessRequest::GrantRoles { user: user(), roles: ["reader".parse().unwrap()].into() }).await;
    let may_read = || async { reads(&all[0]).await.map_err(|kind| format!("{kind:?}")) };
    eventually("the new role counts", may_read).await;
    assert!(Admission::settled(|| all[0].write("carts")).await.is_err());

    cluster.change_access(AccessRequest::RemoveUser(user())).await;
    for connection in &all {
        wait_denied(connection, DeniedKind::Unauthenticated).await;
    }
    eventually("the client is denied", || async {
        let read = carts.get("k").await;
        if read.as_ref().is_err_and(|error| error.is_denied()) { Ok(()) } else { Err(format!("{read:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_user_with_the_name_of_a_removed_one_inherits_neither_its_connections_nor_its_tokens() {
    let cluster = cluster_with_alice(1).await;
    let token = by_token(&cluster, cluster.create_token("alice", HOUR).await.token.expose());
    let mut open = Vec::new();
    for tls in [&by_password(&cluster, "alice", PASSWORD), &token, &cluster.tls_of("alice")] {
        open.push(cluster.log_in(1, tls).await.unwrap());
    }
    cluster.change_access(AccessRequest::RemoveUser("alice".parse().unwrap())).await;
    let roles = [Cluster::role_of("alice")].into();
    let add = AccessCommand::add_user("alice".parse().unwrap(), roles, Some(Secret::new(PASSWORD)), true);
    cluster.control(1).await.unwrap().ask_access(call::change_access(add), WITHIN).await.unwrap();
    refusal_of(&cluster, &token).await;
    // The old token and password logins have ended. Reusing a name makes its old certificates valid again.
    for connection in &open[..2] {
        assert_eq!(reads(connection).await, Err(DeniedKind::Unauthenticated));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_file_of_a_node_contains_a_password_or_a_token() {
    const WRONG: &str = "nearly the password";
    const AS_NAME: &str = "password-typed-as-name";
    let mut cluster = Cluster::builder(2).secure().flags(&["--log", "debug"]).start().await;
    cluster.add_user("alice", &["read:carts"], Some(PASSWORD)).await;
    let token = cluster.create_token("alice", HOUR).await.token;
    for tls in [by_password(&cluster, "alice", PASSWORD), by_token(&cluster, token.expose())] {
        let open = cluster.log_in(2, &tls).await.unwrap();
        assert_eq!(reads(&open).await, Ok(()));
        assert!(Admission::settled(|| open.write("carts")).await.is_err());
    }
    let altered = by_token(&cluster, &format!("{}A", token.expose()));
    for tls in [by_password(&cluster, "alice", WRONG), by_password(&cluster, AS_NAME, "alice"), altered] {
        refusal_of(&cluster, &tls).await;
    }

    // Search only for the random part of the token, because its id is not secret.
    let random_part = token.expose().splitn(3, '_').last().unwrap();
    for index in 1..=2 {
        cluster.stop(index);
        let files = files_in(cluster.data_dir(index).parent().unwrap());
        for secret in [PASSWORD, WRONG, AS_NAME, random_part] {
            assert_eq!(containing(&files, secret), [""; 0], "`{secret}` on n{index}");
        }
        let with_user = containing(&files, "alice");
        assert!(with_user.contains(&"audit.log") && with_user.contains(&"security.json"), "{with_user:?}");
        assert!(files.iter().any(|file| file.ends_with("log")), "the log is among {files:?}");
    }
}

fn files_in(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}

/// The names of the files that contain the text.
fn containing<'a>(files: &'a [PathBuf], text: &str) -> Vec<&'a str> {
    let contains = |file: &&PathBuf| String::from_utf8_lossy(&fs::read(file).unwrap()).contains(text);
    files.iter().filter(contains).map(|file| file.file_name().unwrap().to_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connection_of_a_removed_operator_is_closed_and_that_of_root_stays() {
    let cluster = Cluster::start_secure(1).await;
    cluster.add_user("olga", &["operate"], None).await;
    let olga = ControlClient::connect_over(&OneLogin(cluster.tls_of("olga")), cluster.address(1)).await.unwrap();
    let root = cluster.control(1).await.unwrap();
    cluster.change_access(AccessRequest::RemoveUser("olga".parse().unwrap())).await;
    eventually("her connection is closed", || async {
        let error = olga.status(WITHIN).await.unwrap_err();
        if error.is_denied() { Err(error.to_string()) } else { Ok(()) }
    })
    .await;
    root.status(WITHIN).await.unwrap();
}
