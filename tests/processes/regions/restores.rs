//! Restores into linked buckets.

use std::process::Stdio;

use serde_json::{Value, json};
use starling_core::region::LinkChange;
use starling_tests::{Process, Starling, eventually, text};

use super::{change, drained, linked_pair};

const TYPES: [&str; 4] = ["default", "counters", "sets", "maps"];

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_undoes_a_mass_deletion_and_wrong_writes_of_all_types_in_both_regions() {
    let (eu, us) = linked_pair((1, 1)).await;
    let (here, there) = (Starling::of(&eu), Starling::of(&us));
    let target = here.home().join("backup").display().to_string();
    write_all_types(&there, "k", 5);
    drained(&us).await;
    here.json(0, &["backup", "create", &target]);
    let saved = entries(&here);

    // This region still has the keys, so a restore that did not wait for the deletes would find nothing to do.
    change(&us, "eu", LinkChange::Pause).await;
    for of_type in TYPES {
        run(&there, &format!("delete-all carts -y --type {of_type}"));
    }
    let refused = here.error(1, &["restore", &target, "--link-timeout", "1ms"]);
    assert!(text(&refused["message"]).contains("have not drained"), "{refused}");
    change(&us, "eu", LinkChange::Resume).await;
    assert_eq!(here.json(0, &["restore", &target])["created"], 4);
    assert_eq!([&entries(&there), &entries(&here)], [&saved; 2]);
    assert_eq!(there.json(0, &["restore", &target])["unchanged"], 4);

    write_all_types(&there, "k", 7);
    write_all_types(&there, "added", 1);
    let replaced = here.json(0, &["restore", &target, "--replace", "-y"]);
    assert_eq!([&replaced["changed"], &replaced["deleted"]], [&json!(4); 2]);
    assert_eq!([&entries(&there), &entries(&here)], [&saved; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_fails_if_another_region_keeps_changing_a_restored_counter_or_has_doubled_it() {
    let (eu, us) = linked_pair((1, 1)).await;
    let here = Starling::of(&eu);
    let target = here.home().join("backup").display().to_string();
    run(&here, "counters add carts k 5");
    here.json(0, &["backup", "create", &target]);
    let export = here.file("counters.jsonl", &here.run(&["export", "carts", "--type", "counters"]).text());
    let counters = us.patient_client().await.counters("carts").unwrap();

    // A restore that falls between two increments rightly succeeds.
    eventually("a restore notices an increment", || async {
        let mut command = here.command(&["restore", &target, "--replace", "-y"]);
        let mut running = Process(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
        while running.0.try_wait().unwrap().is_none() {
            counters.add("k", 1).await.unwrap();
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        let said = std::io::read_to_string(running.0.stderr.take().unwrap()).unwrap();
        let has_failed = running.0.wait().unwrap().code() == Some(1);
        if has_failed && said.contains("1 key of carts (counters)") { Ok(()) } else { Err(said) }
    })
    .await;
    here.json(0, &["restore", &target, "--replace", "-y"]);
    assert_eq!(counters.get("k").await.unwrap().value, 5);

    // An increment is a client's value. A second put is what a restore in the other region leaves behind.
    counters.add("k", 5).await.unwrap();
    assert_eq!(here.json(0, &["restore", &target])["kept"], 1);
    counters.as_bucket().put("k", "5").await.unwrap();
    for starling in [&here, &Starling::of(&us)] {
        let refused = starling.error(1, &["restore", &target]);
        assert!(
            text(&refused["message"]).contains("added up the counters in 1 key of carts (counters), such as `k`"),
            "{refused}"
        );
    }
    let import = here.command(&["import", "carts", &export, "--type", "counters"]).output().unwrap();
    let said = String::from_utf8_lossy(&import.stderr);
    assert!(import.status.code() == Some(1) && said.contains("have added up counters"), "{said}");
    here.json(0, &["restore", &target, "--replace", "-y"]);
    assert_eq!(counters.get("k").await.unwrap().value, 5);
}

fn write_all_types(starling: &Starling, key: &str, number: u32) {
    for command in ["put", "counters add", "sets add"] {
        run(starling, &format!("{command} carts {key} {number}"));
    }
    run(starling, &format!("maps update carts {key} --add figs={number}"));
}

/// The exports of all types, without the headers that name the cluster.
fn entries(starling: &Starling) -> [String; 4] {
    TYPES.map(|of_type| starling.run(&["export", "carts", "--type", of_type]).text().lines().skip(1).collect())
}

fn run(starling: &Starling, line: &str) -> Value {
    starling.json(0, &Vec::from_iter(line.split(' ')))
}
