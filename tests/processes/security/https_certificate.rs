//! A separate certificate for the HTTPS port.

use std::fs;
use std::process::Command;
use std::time::Duration;

use starling_tests::{Cluster, Starling, blocking, eventually};

use super::certificates::openssl::{EC_SEC1, Openssl};
use super::certificates::{refused_start, wait_expiry, wait_logged, words};

/// Extensions as a public CA issues them: without `clientAuth`, and without a node name.
const PUBLIC: &str = "extendedKeyUsage=serverAuth\nsubjectAltName=DNS:db.example.com";

#[tokio::test(flavor = "multi_thread")]
async fn https_shows_a_public_certificate_and_reloads_it_apart_from_the_nodes() {
    let (mut cluster, directory) = (Cluster::builder(1).secure().create(), tempfile::tempdir().unwrap());
    let openssl = Openssl(directory.path().to_owned());
    let [certificate, key] = ["https.crt", "https.key"].map(|file| openssl.file(file).to_str().unwrap().to_owned());
    let flags = ["--https-certificate-file", &certificate, "--https-key-file", &key];
    openssl.root("public", EC_SEC1);
    openssl.issue("https", EC_SEC1, "/CN=db.example.com", "public", "extendedKeyUsage=clientAuth");
    assert!(refused_start(&cluster, &flags).contains("https.crt lacks the extended key usage serverAuth"));

    openssl.issue("https", EC_SEC1, "/CN=db.example.com", "public", PUBLIC);
    cluster.set_flags(&flags);
    cluster.start_all().await;
    cluster.init(Default::default()).await;
    let port = cluster.http(1).0.port();
    let whoami = |host: &str, authority| {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "--resolve", &format!("{host}:{port}:127.0.0.1"), "--cacert"])
            .arg(authority);
        curl.args(["--cert", "client-root.crt", "--key", "client-root.key"]).current_dir(cluster.certs().path());
        let output = blocking(|| curl.arg(format!("https://{host}:{port}/v1/whoami")).output().unwrap());
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if said.contains("\"root\"") { Ok(()) } else { Err(said) }
    };
    whoami("db.example.com", openssl.file("public.crt")).unwrap();
    // Clients that know only the private CA still work: curl with a host of the node certificate, and the Rust client.
    whoami("n1", cluster.certs().client_files(None).authority).unwrap();
    assert_eq!(cluster.http(1).get("/metrics").await.status, 200);
    // The certificates of `Openssl` last 90 days, and the node's own certificate lasts a year.
    let first_end = cluster.status(1).await.unwrap().security().unwrap().certificate_expires.unwrap();
    let day = Duration::from_secs(86_400);
    assert!(first_end < cluster.certs().renew("node-n1", 91 * day).unwrap().expires);

    fs::write(&certificate, "").unwrap();
    wait_logged(&cluster, 1, "https.crt has no certificate").await;
    let doctor = || Starling::of(&cluster).run(&["doctor"]);
    assert!(doctor().code == Some(1) && words(&doctor().text()).contains("https.crt has no certificate"));
    wait_expiry(&cluster, 1, cluster.certs().renew("node-n1", day).unwrap().expires).await;
    whoami("db.example.com", openssl.file("public.crt")).unwrap();

    openssl.root("next", EC_SEC1);
    openssl.issue("https", EC_SEC1, "/CN=db.example.com", "next", PUBLIC);
    eventually("HTTPS shows the new certificate", || async { whoami("db.example.com", openssl.file("next.crt")) })
        .await;
}
