//! Whatever a cluster has accepted comes back as it was, and a restore names what it leaves out.

use std::time::Duration;

use serde_json::json;
use starling_tests::{Cluster, PATIENT_NODES, Starling};

use super::{Target, contents, counts, run, setting_of, single_node};

const HOUR: Duration = Duration::from_secs(60 * 60);

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_and_an_import_go_by_the_clock_of_the_cluster() {
    let cluster = Cluster::start_with_flags(1, &[&PATIENT_NODES[..], &["--chaos"]].concat()).await;
    let (starling, client) = (Starling::of(&cluster), cluster.patient_client().await);
    let target = Target::new(&starling, "backups");
    client.bucket("sessions").unwrap().put("alice", "lasts").ttl(3 * HOUR).await.unwrap();
    client.bucket("sessions").unwrap().put("bob", "expires").ttl(HOUR / 2).await.unwrap();
    run(&starling, "strict put stock figs 1");
    target.create(&[]);
    run(&starling, "strict put stock plums 2");
    let _wrong = cluster.set_clock_ahead(1, HOUR).await;

    assert_eq!(counts(&target.restore(&["--bucket", "sessions", "--into", "copy"])), "1 created, 1 expired");
    let expiry = async |bucket: &str| client.bucket(bucket).unwrap().get("alice").await.unwrap().expires(0).unwrap().0;
    assert!(Duration::from_millis(expiry("copy").await.abs_diff(expiry("sessions").await)) < HOUR / 2);
    assert_eq!(counts(&target.restore(&["--bucket", "stock", "--into", "copy", "--at", "30m ago"])), "1 created");
    assert_eq!(counts(&target.restore(&["--bucket", "stock", "--replace"])), "1 deleted, 1 unchanged");
    let file = starling.file("stock.jsonl", "{\"key\":\"pears\"}\n");
    assert_eq!(starling.json(0, &["import", "stock", &file, "--type", "strict"])["stored"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_set_is_restored_and_imported_although_its_json_exceeds_the_limits_of_requests() {
    let cluster = Cluster::start_with_flags(1, &[&PATIENT_NODES[..], &["--max-value-size", "128KiB"]].concat()).await;
    let (starling, client) = (Starling::of(&cluster), cluster.patient_client().await);
    let target = Target::new(&starling, "backups");
    for number in 0..8 {
        run(&starling, &format!("sets add tags k {number}{}", "\u{1}".repeat(90_000)));
    }
    target.create(&[]);
    assert_eq!(counts(&target.restore(&["--into", "restored"])), "1 created");
    let file = starling.file("tags.jsonl", &starling.run(&["export", "tags", "--type", "sets"]).text());
    starling.json(0, &["import", "imported", &file, "--type", "sets"]);
    let elements = async |bucket: &str| client.sets(bucket).unwrap().get("k").await.unwrap().value;
    let original = elements("tags").await;
    assert!(elements("restored").await == original && elements("imported").await == original);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_restored_although_it_exceeds_the_limits_that_were_saved_with_it() {
    let (cluster, starling, client) = single_node().await;
    let target = Target::new(&starling, "backups");
    for value in ["apples", "beans"] {
        client.bucket("carts").unwrap().put("alice", value).await.unwrap();
    }
    run(&starling, "bucket set carts --max-siblings 1 --max-object-size 3B");
    target.create(&[]);
    assert_eq!(counts(&target.restore(&["--into", "copy", "--replace"])), "1 created");
    assert_eq!(contents(&client, "copy").await, ["alice=apples", "alice=beans"]);
    for limit in ["max_siblings", "max_object_size"] {
        assert_eq!(setting_of(&starling, "copy", limit), setting_of(&starling, "carts", limit));
    }

    // The limits keep even their versions, so a killed restore cannot leave them changed.
    run(&starling, "delete-all copy -y");
    let control = cluster.control(1).await.unwrap();
    let registers = async || {
        let settings = control.settings(HOUR).await.unwrap();
        let mut registers = settings.registers(&"copy".parse().unwrap()).cloned().unwrap();
        // Each restore renews its mark.
        registers.remove("restored").unwrap();
        registers
    };
    let before = registers().await;
    assert_eq!(counts(&target.restore(&["--into", "copy"])), "1 created");
    assert_eq!(registers().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_set_and_a_map_that_exceed_one_put_are_restored_and_imported_even_after_an_interruption() {
    let (_cluster, starling, client) = single_node().await;
    let target = Target::new(&starling, "backups");
    let (elements, long) = (Vec::from_iter((0..25_002).map(|n| format!("{n:05}"))), "x".repeat(3 << 20));
    let map = [json!({"n_counter": 5, "on_flag": true, "a_register": long}), json!({"b_set": [long]})];
    let values = [("sets", [json!(elements[..25_000]), json!(elements[25_000..])]), ("maps", map)];
    let open = |of_type, name: &str| match of_type {
        "sets" => client.sets(name).unwrap().as_bucket().clone(),
        _ => client.maps(name).unwrap().as_bucket().clone(),
    };
    for (of_type, [first, second]) in &values {
        for (name, part) in [("large", first), ("large", second), ("restored", first), ("imported", second)] {
            open(*of_type, name).put("k", part.to_string()).await.unwrap();
        }
    }
    target.create(&["--bucket", "large"]);
    assert_eq!(counts(&target.restore(&["--into", "restored"])), "2 changed");
    for (of_type, _) in values {
        let file = starling.file(of_type, &starling.run(&["export", "large", "--type", of_type]).text());
        assert_eq!(starling.json(0, &["import", "imported", &file, "--type", of_type])["stored"], 1);
        let original = open(of_type, "large").get("k").await.unwrap();
        for name in ["restored", "imported"] {
            assert!(open(of_type, name).get("k").await.unwrap().values().eq(original.values()), "{name} {of_type}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_half_written_set_that_a_client_has_changed_fails_a_restore_and_an_import() {
    let (_cluster, starling, client) = single_node().await;
    let target = Target::new(&starling, "backups");
    let [large, copy] = ["large", "copy"].map(|name| client.sets(name).unwrap().as_bucket().clone());
    let elements = Vec::from_iter((0..25_002).map(|n| format!("{n:05}")));
    for part in elements.chunks(25_000) {
        large.put("k", json!(part).to_string()).await.unwrap();
    }
    target.create(&[]);
    let file = starling.file("sets", &starling.run(&["export", "large", "--type", "sets"]).text());
    // The second part has arrived, and a client has added an element of the first part.
    let changed = json!(elements[24_999..]).to_string();
    copy.put("k", changed.clone()).await.unwrap();

    assert!(target.refusal(&["--into", "copy"]).contains("only a part of 1 key"));
    assert_eq!(starling.json(1, &["import", "copy", &file, "--type", "sets"])["failed"], 1);
    assert!(copy.get("k").await.unwrap().values().eq([&changed]));
    assert_eq!(counts(&target.restore(&["--into", "copy", "--replace"])), "1 changed");
    assert!(copy.get("k").await.unwrap().values().eq([&json!(elements).to_string()]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_names_the_settings_and_buckets_that_it_leaves_out() {
    let (_cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "backups");
    run(&starling, "bucket set carts --ttl 1h");
    run(&starling, "put carts alice apples");
    target.create(&[]);
    assert_eq!(target.restore(&[])["notes"].to_string(), "[]");

    run(&starling, "bucket set carts --ttl never --w all --feed off");
    run(&starling, "bucket overwrite carts");
    for flags in [&["--dry-run"][..], &[]] {
        let notes = target.restore(flags)["notes"].to_string();
        assert!(["`ttl`", "`w`", "siblings=keep", "feed stays off"].iter().all(|it| notes.contains(it)), "{notes}");
    }
    run(&starling, "put later bob beans");
    let report = target.restore(&["--replace"]);
    assert!(report["notes"].to_string().contains("left unchanged: later") && report["own_cluster"] == true, "{report}");
}
