//! Every build restores `tests/fixtures/backup-1/`. If this test fails, change the code, not the fixture.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use serde_json::json;
use starling_client::Metadata;
use starling_core::object::SiblingMode;
use starling_tests::{Cluster, PATIENT_NODES, Starling, copy_directory, text};

use super::{
    Target, contents, mode_of, new_identity, path_in, run, sessions_with_last_write_wins, set, setting_of, single_node,
};

const NINETY_YEARS: Duration = Duration::from_secs(90 * 365 * 24 * 60 * 60);
const ALICE: &str = "alice=apples content-type:text/plain meta-device:phone";

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_format_1_is_restored() {
    if env::var_os("UPDATE_GOLDEN").is_some() && !fixture().join("plain").exists() {
        write_fixture().await;
    }
    let (cluster, starling, client) = single_node().await;
    let copy = copy_fixture(&starling, "fixture");
    let plain = Target { starling: &starling, path: format!("{copy}/plain") };
    let generations = plain.generations(0, "verify", &[]);
    assert!(generations.len() == 1 && generations[0]["points"] == 3, "{generations:?}");

    plain.restore(&[]);
    let mut carts = contents(&client, "carts").await;
    assert_eq!(carts.remove(0), format!("\\x00\\xff={}", "\\xfe".repeat(300)));
    assert_eq!(carts, [ALICE, "bob=bananas", "bob=beans", "dave=dill", "empty=", "lease=long expires"]);
    assert_eq!(contents(&client, "sessions").await, ["alice=logged in"]);
    assert_eq!(mode_of(&cluster, "sessions").await, SiblingMode::LastWriteWins);
    assert_eq!(setting_of(&starling, "carts", "max_siblings"), "5");

    plain.restore(&["--at", text(&generations[0]["from"]), "--bucket", "carts", "--into", "base"]);
    assert_eq!(
        contents(&client, "base").await,
        [ALICE, "bob=bananas", "bob=beans", "carol=corn", "dave=dates", "lease=long expires"]
    );

    let encrypted = Target { starling: &starling, path: format!("{copy}/encrypted") };
    encrypted.restore(&["--identity", &format!("{copy}/identity.txt"), "--into", "decrypted"]);
    assert_eq!(contents(&client, "decrypted").await, ["alice=logged in"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_counters_sets_and_maps_is_restored() {
    if env::var_os("UPDATE_GOLDEN").is_some() && !fixture().join("typed").exists() {
        write_typed_fixture().await;
    }
    let (_cluster, starling, _) = single_node().await;
    let typed = Target { starling: &starling, path: format!("{}/typed", copy_fixture(&starling, "fixture")) };
    assert_eq!(typed.restore(&[])["buckets"], json!(["shop (counters)", "shop (maps)", "shop (sets)"]));

    let stock = run(&starling, "counters get shop stock");
    assert!(stock["value"] == -3 && stock["expires_at"].is_string(), "{stock}");
    assert_eq!(run(&starling, "keys shop --type counters")["keys"], json!([{ "utf8": "stock" }]));
    assert_eq!(run(&starling, "sets get shop tags")["value"], json!(["Zoë", "fruit"]));
    let cart = json!({ "figs_counter": 2, "gift_flag": true, "coupon_register": "XMAS", "notes_set": ["fragile"] });
    assert_eq!(run(&starling, "maps get shop alice")["value"], cart);
    assert_eq!(run(&starling, "bucket show shop --type sets")["settings"][0]["value"], "all");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redated_point_of_a_former_cluster_id_does_not_hide_its_successor() {
    let (_cluster, starling, client) = single_node().await;
    let target = Target { starling: &starling, path: copy_fixture(&starling, "fixture") + "/redated" };
    let verified = starling.json(0, &target.backup_args("verify", &[]));
    let redated = &verified["generations"][0];
    assert_eq!(verified["clusters"][0]["former_ids"], json!([redated["cluster"]]));
    assert!(text(&redated["to"]).starts_with("2026-12-30") && text(&redated["complete_through"]).starts_with("1970"));
    target.restore(&[]);
    assert_eq!(contents(&client, "sessions").await, ["alice=new"]);
    target.restore(&["--at", text(&redated["to"]), "--into", "earlier"]);
    assert_eq!(contents(&client, "earlier").await, ["alice=old"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_export_with_its_marker_stays_incomplete() {
    let (_cluster, starling, client) = single_node().await;
    copy_directory(&fixture().with_file_name("interrupted-export"), starling.home());
    let file = path_in(&starling, "carts.jsonl");
    let lines = fs::read_to_string(format!("{file}.partial")).unwrap();
    starling.file("carts.jsonl.partial", &lines.replace("00000000000000c1", &client.layout().cluster().to_string()));
    run(&starling, "put carts bob beans");
    let exported = starling.json(0, &["export", "carts", &file]);
    assert!(exported["keys"] == 2 && exported["may_be_incomplete"] == true, "{exported}");
    assert!(!fs::exists(format!("{file}.partial.incomplete")).unwrap());
}

/// Copies the fixture into the CLI's home, and returns the path of the copy.
pub fn copy_fixture(starling: &Starling, name: &str) -> String {
    assert!(fixture().join("plain").exists(), "the fixture is missing: see tests/fixtures/backup-1/README.txt");
    let copy = path_in(starling, name);
    copy_directory(&fixture(), Path::new(&copy));
    copy
}

fn fixture() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures/backup-1")
}

async fn write_typed_fixture() {
    let (_cluster, starling, _) = single_node().await;
    let typed = Target::new(&starling, "written");
    run(&starling, "bucket set shop --type sets --r all");
    run(&starling, "counters add shop stock 5 --ttl 90years");
    run(&starling, "counters add shop gone 1");
    run(&starling, "sets add shop tags fruit Zoë");
    typed.create(&[]);

    run(&starling, "counters add shop stock -8");
    run(&starling, "counters delete shop gone");
    run(&starling, "maps update shop alice --add figs=2 --enable gift --set coupon=XMAS --add-to notes=fragile");
    typed.create(&[]);
    copy_directory(Path::new(&typed.path), &fixture().join("typed"));
}

async fn write_fixture() {
    let cluster = Cluster::builder(1).flags(&PATIENT_NODES).buckets(sessions_with_last_write_wins()).start().await;
    let (starling, client) = (Starling::of(&cluster), cluster.patient_client().await);
    let (plain, carts) = (Target::new(&starling, "written/plain"), client.bucket("carts").unwrap());
    let metadata = Metadata::new([("content-type", "text/plain"), ("meta-device", "phone")]).unwrap();
    carts.put("alice", "apples").metadata(metadata).await.unwrap();
    for (key, value) in [("bob", "beans"), ("bob", "bananas"), ("carol", "corn"), ("dave", "dates")] {
        carts.put(key, value).await.unwrap();
    }
    carts.put("lease", "long").ttl(NINETY_YEARS).await.unwrap();
    set(&client.bucket("sessions").unwrap(), "alice", "logged in").await;
    starling.json(0, &["bucket", "set", "carts", "--max-siblings", "5"]);
    plain.create(&[]);

    carts.delete("carol").await.unwrap();
    set(&carts, "dave", "doughnuts").await;
    plain.create(&[]);

    set(&carts, "dave", "dill").await;
    set(&carts, "empty", "").await;
    // A length above 250 takes more than one byte.
    carts.put(vec![0_u8, 0xff], vec![0xfe_u8; 300]).await.unwrap();
    plain.create(&[]);

    let (identity, recipient) = new_identity(&starling, "identity.txt");
    Target::new(&starling, "written/encrypted").create(&["--bucket", "sessions", "--encrypt-to", recipient.as_str()]);
    let written = starling.home().join("written");
    fs::rename(identity, written.join("identity.txt")).unwrap();
    copy_directory(&written, &fixture());
}
