//! The CLI on a real cluster: its exit codes and its JSON. The golden tests of the crate `cli` check the text for
//! humans.

use std::fs;
use std::io::{Read as _, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use serde_json::Value;
use starling_tests::{Cluster, Starling, blocking, eventually, list, short_or_soak, text};

/// Large enough that an import saves its progress before it ends.
const RECORDS: usize = 10_000;

#[tokio::test(flavor = "multi_thread")]
async fn values_are_written_read_resolved_and_deleted() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let put = starling.json(0, &["put", "carts", "alice", "1 apple"]);
    assert_eq!((&put["done"], &put["siblings"], &put["repeated"]), (&"put".into(), &1.into(), &false.into()));
    assert!(cluster.addresses().contains(&text(&put["via"]).to_owned()), "{put}");
    let get = starling.json(0, &["get", "carts", "alice"]);
    assert_eq!((&get["found"], values(&get)), (&true.into(), vec!["1 apple"]));

    let context = text(&get["context"]);
    starling.json(0, &["put", "carts", "alice", "2 pears", "--context", context]);
    let second = starling.json(0, &["put", "carts", "alice", "3 plums", "--context", context]);
    assert_eq!(second["siblings"], 2);
    assert_eq!(values(&starling.json(0, &["get", "carts", "alice"])), ["2 pears", "3 plums"]);
    let ambiguous = starling.run(&["get", "carts", "alice", "--raw"]);
    assert_eq!((ambiguous.code, ambiguous.text().as_str()), (Some(1), ""));
    assert!(ambiguous.stderr.contains("2 siblings"), "{}", ambiguous.stderr);
    let foreign = starling.error(1, &["put", "carts", "bob", "beans", "--context", context]);
    assert_eq!(foreign["kind"], "refused", "a context is valid for one key only: {foreign}");

    starling.json(0, &["put", "carts", "alice", "2 pears, 3 plums", "--resolve"]);
    assert_eq!(starling.run(&["get", "carts", "alice", "--raw"]).text(), "2 pears, 3 plums");

    let context = starling.json(0, &["get", "carts", "alice"])["context"].clone();
    let exists = starling.error(6, &["put", "carts", "alice", "4 figs", "--if-absent"]);
    assert_eq!(exists["kind"], "condition_not_met");
    starling.json(0, &["put", "carts", "alice", "4 figs", "--if-context", text(&context), "--r", "all"]);
    let changed = starling.error(6, &["put", "carts", "alice", "5 figs", "--if-context", text(&context)]);
    assert!(text(&changed["message"]).contains("was written since it was read"), "{changed}");
    assert_eq!(values(&starling.json(0, &["get", "carts", "alice"])), ["4 figs"]);

    let deleted = starling.json(0, &["delete", "carts", "alice"]);
    assert_eq!(deleted["done"], "delete");
    let gone = starling.json(3, &["get", "carts", "alice"]);
    assert_eq!((&gone["found"], &gone["deleted"], values(&gone).len()), (&false.into(), &true.into(), 0));
    starling.json(0, &["put", "carts", "carol", "1 fig", "--ttl", "1h"]);
    let expiring = starling.json(0, &["get", "carts", "carol"]);
    assert!(text(&expiring["siblings"][0]["expires_at"]).ends_with('Z'), "{expiring}");
    let expired = starling.error(1, &["put", "carts", "carol", "2 figs", "--ttl", "0s"]);
    assert_eq!(expired["kind"], "refused");
    let unknown = starling.json(3, &["get", "carts", "nobody"]);
    assert_eq!(
        (&unknown["found"], &unknown["deleted"], &unknown["context"]),
        (&false.into(), &false.into(), &Value::Null)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_comes_back_byte_for_byte() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let bytes = [0xff, 0, b'\n', 0x80];
    let file = starling.file("value", "");
    fs::write(&file, bytes).unwrap();
    starling.json(0, &["put", "blobs", "b", "--file", &file]);
    let raw = starling.run(&["get", "blobs", "b", "--raw"]);
    assert_eq!((raw.code, raw.stdout.as_slice()), (Some(0), bytes.as_slice()));
    assert_eq!(starling.json(0, &["get", "blobs", "b"])["siblings"][0]["value"]["base64"], "/wAKgA==");
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_lists_each_replica_and_get_can_read_a_single_one() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let put = starling.json(0, &["put", "carts", "alice", "apples", "--w", "all", "--explain"]);
    let get = starling.json(0, &["get", "carts", "alice", "--r", "all", "--explain"]);
    for (explain, outcome) in [(&put["explain"], "stored"), (&get["explain"], "found")] {
        assert_eq!(explain["quorum"]["replicas"], 3);
        let mut nodes: Vec<&str> = list(&explain["replicas"]).iter().map(|replica| text(&replica["node"])).collect();
        nodes.sort_unstable();
        assert_eq!(nodes, ["n1", "n2", "n3"]);
        for replica in list(&explain["replicas"]) {
            assert_eq!((text(&replica["role"]), text(&replica["outcome"])), ("primary", outcome), "{replica}");
        }
    }
    for node in ["n1", "n2", "n3"] {
        let own = starling.json(0, &["get", "carts", "alice", "--replica", node]);
        assert_eq!((text(&own["replica"]), values(&own)), (node, vec!["apples"]));
    }
    assert_eq!(starling.error(2, &["get", "carts", "alice", "--replica", "n9"])["kind"], "usage");
    assert_eq!(starling.error(2, &["put", "carts", "alice", "pears", "--w", "4"])["kind"], "usage");
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_buckets_are_listed() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    for (bucket, key) in [("carts", "alice"), ("carts", "albert"), ("carts", "bob"), ("shops", "corner")] {
        starling.json(0, &["put", bucket, key, "1"]);
    }
    starling.json(0, &["delete", "carts", "bob"]);
    let keys = |args: &[&str]| {
        let page = starling.json(0, &[&["keys", "carts"], args].concat());
        let keys: Vec<String> = list(&page["keys"]).iter().map(|key| text(&key["utf8"]).to_owned()).collect();
        (keys, page["next"]["utf8"].as_str().map(str::to_owned))
    };
    let owned = |text: &str| text.to_owned();
    assert_eq!(keys(&[]), (vec![owned("albert"), owned("alice")], None), "deleted keys are not listed");
    assert_eq!(keys(&["--prefix", "ali"]), (vec![owned("alice")], None));
    let (first, next) = keys(&["--limit", "1"]);
    assert_eq!(first, ["albert"]);
    assert_eq!(keys(&["--after", &next.unwrap()]).0, ["alice"]);
    assert_eq!(starling.json(0, &["buckets"])["buckets"], Value::from(vec!["carts", "shops"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn status_ring_info_and_locate_describe_the_cluster() {
    let cluster = Cluster::start(5).await;
    let starling = Starling::of(&cluster);
    let status = starling.json(0, &["cluster", "status"]);
    assert_eq!((&status["members"], &status["replicas"], &status["layout"]), (&5.into(), &3.into(), &1.into()));
    for (node, name) in list(&status["nodes"]).iter().zip(["n1", "n2", "n3", "n4", "n5"]) {
        let shown = (text(&node["node"]), text(&node["state"]), node["alive"].as_bool());
        assert_eq!(shown, (name, "serving", Some(true)));
    }
    let ring = starling.json(0, &["cluster", "ring"]);
    assert_eq!((list(&ring["ring"]).len(), list(&ring["members"]).len()), (64, 5));
    let held: u64 = list(&ring["members"]).iter().map(|member| member["held"].as_u64().unwrap()).sum();
    assert_eq!(held, 64 * 3);

    let info = starling.json(0, &["node", "info", "n2"]);
    let shown = (text(&info["nodes"][0]["node"]), text(&info["nodes"][0]["state"]), list(&info["nodes"]).len());
    assert_eq!(shown, ("n2", "serving", 1));
    assert_eq!(text(&info["nodes"][0]["address"]), cluster.address(2));

    starling.json(0, &["put", "carts", "alice", "apples", "--pw", "all"]);
    // A fallback may have stood in for a slow primary. Its copy may still be on the way, so no count of hints would show it.
    let located = eventually("only the primaries hold the key", || async {
        let located = starling.json(0, &["locate", "carts", "alice"]);
        let copies = list(&located["replicas"]).iter().filter(|replica| replica["holds"] == "copy");
        let is_settled = copies.map(|copy| &copy["behind"]).eq(&[false; 3]);
        if is_settled { Ok(located) } else { Err(located.to_string()) }
    })
    .await;
    let (primaries, fallbacks) = list(&located["replicas"]).split_at(3);
    for primary in primaries {
        assert_eq!((text(&primary["role"]), text(&primary["holds"])), ("primary", "copy"), "{primary}");
        assert_eq!(primary["clock"], primaries[0]["clock"]);
    }
    for fallback in fallbacks {
        assert_eq!((text(&fallback["role"]), text(&fallback["holds"])), ("fallback", "nothing"), "{fallback}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missed_quorum_exits_with_4_and_names_the_missing_replica() {
    // With a second fallback, the write could meet its quorum before the dead primary has a hint.
    let mut cluster = Cluster::start(4).await;
    let starling = Starling::of(&cluster);
    let client = cluster.client().await;
    let victim = cluster.primaries(&client, "carts", "alice")[1];
    let name = format!("n{victim}");
    cluster.kill(victim);
    cluster.wait_noticed_dead(victim).await;

    let put = starling.json(0, &["put", "carts", "alice", "apples", "--w", "all", "--sloppy", "--explain"]);
    let fallback = list(&put["explain"]["replicas"]).iter().find(|replica| replica["stands_in_for"] == name.as_str());
    assert_eq!(fallback.expect("a fallback replaced the dead primary")["hint_left"], true, "{put}");
    let hints = starling.json(0, &["node", "hints"]);
    assert!(hints["total"].as_u64().unwrap() > 0, "{hints}");
    assert!(list(&hints["hints"]).iter().any(|hint| hint["target"] == name.as_str()), "{hints}");
    assert_eq!(text(&hints["silent"][0]["node"]), name);

    // This write misses its quorum only after it is stored, because too few fallbacks are left.
    cluster.kill(cluster.fallbacks(&client, "carts", "alice")[0]);
    let unknown = starling.error(4, &["put", "carts", "alice", "pears", "--w", "all", "--sloppy"]);
    assert_eq!(unknown["kind"], "outcome_unknown");
    let missing = list(&unknown["replicas"]).iter().find(|replica| replica["node"] == name.as_str());
    assert_eq!(missing.expect("the dead primary is listed")["outcome"], "failed", "{unknown}");
    let request = text(&unknown["request"]).to_owned();
    let repeated = starling.json(0, &["put", "carts", "alice", "pears", "--request", &request]);
    assert_eq!(repeated["repeated"], true, "the same request id makes it the same write");

    let missed = starling.error(4, &["get", "carts", "alice", "--pr", "all"]);
    assert_eq!(missed["kind"], "quorum_not_met");
    let status = starling.json(0, &["cluster", "status"]);
    let dead = list(&status["nodes"]).iter().find(|node| node["node"] == name.as_str()).unwrap();
    assert_eq!((text(&dead["state"]), dead["alive"].as_bool()), ("silent", Some(false)));
}

#[tokio::test(flavor = "multi_thread")]
async fn with_all_nodes_down_every_command_exits_with_5() {
    let mut cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    starling.json(0, &["put", "carts", "alice", "apples"]);
    cluster.kill_all();
    for args in [
        &["get", "carts", "alice"][..],
        &["put", "carts", "alice", "pears"],
        &["delete", "carts", "alice"],
        &["keys", "carts"],
        &["locate", "carts", "alice"],
        &["cluster", "status"],
        &["node", "hints"],
    ] {
        assert_eq!(starling.error(5, args)["kind"], "unreachable", "{args:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_reads_json_lines_and_csv_and_lists_malformed_records() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let lines = "{\"id\":\"a\",\"n\":1}\nnot json\n{\"n\":2}\n{\"id\":\"b\"}\n";
    let lines = starling.file("records.jsonl", lines);
    let imported = starling.json(1, &["import", "lines", &lines, "--key", "id", "--allow=malformed"]);
    assert_eq!((&imported["stored"], &imported["failed"], &imported["complete"]), (&2.into(), &2.into(), &true.into()));
    let failures: Vec<(u64, &str)> = list(&imported["failures"])
        .iter()
        .map(|failure| (failure["line"].as_u64().unwrap(), text(&failure["kind"])))
        .collect();
    assert_eq!(failures, [(2, "malformed"), (3, "malformed")]);
    assert_eq!(
        starling.run(&["get", "lines", "a", "--raw"]).text(),
        "{\"id\":\"a\",\"n\":1}",
        "the value is the unchanged line"
    );

    let rows = starling.file("records.csv", "id,name\n7,\"O'Neil, Z\"\n8,Y\n");
    let imported = starling.json(0, &["import", "rows", &rows, "--key", "id"]);
    assert_eq!((&imported["stored"], &imported["failed"]), (&2.into(), &0.into()));
    assert_eq!(starling.run(&["get", "rows", "7", "--raw"]).text(), r#"{"id":"7","name":"O'Neil, Z"}"#);
    let repeated = starling.json(0, &["import", "rows", &rows, "--key", "id"]);
    assert_eq!(
        (&repeated["stored"], &repeated["repeated"]),
        (&0.into(), &2.into()),
        "importing a record twice is one write"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_takes_files_as_spreadsheets_save_them() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let utf16: Vec<u8> = "\u{feff}id\tname\r\n1\tZoë\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let files = [
        ("semicolons.csv", "Members;;\n;;\nid ;name;\n1;Zoë;\n;;\n".as_bytes()),
        ("array.json", "[\n  {\"id\": \"1\", \"name\": \"Zoë\"}\n]\n".as_bytes()),
        ("utf-16.txt", &utf16),
    ];
    for (bucket, (name, bytes)) in ["a", "b", "c"].iter().zip(files) {
        let file = starling.file(name, "");
        fs::write(&file, bytes).unwrap();
        let imported = starling.json(0, &["import", bucket, &file, "--key", "id"]);
        assert_eq!((&imported["records"], &imported["stored"]), (&1.into(), &1.into()), "{name}");
        assert_eq!(starling.run(&["get", bucket, "1", "--raw"]).text(), r#"{"id":"1","name":"Zoë"}"#, "{name}");
    }

    let file = starling.file("latin.csv", "");
    fs::write(&file, [b"id,name\n".to_vec(), b"0,Ann\n".repeat(100), b"1,Zo\xeb\n".to_vec()].concat()).unwrap();
    let refused = starling.error(1, &["import", "latin", &file, "--key", "id"]);
    assert!(text(&refused["hint"]).contains("--encoding windows-1252"), "{refused}");
    assert_eq!(starling.run(&["keys", "latin"]).text(), "", "nothing is imported from half a file");

    let mut import =
        starling.command(&["import", "piped", "-", "--key", "id", "--encoding", "latin1", "--allow=duplicates"]);
    import.stdin(fs::File::open(&file).unwrap());
    let piped = blocking(|| import.output().unwrap());
    assert!(piped.status.success(), "{piped:?}");
    assert_eq!(starling.run(&["get", "piped", "1", "--raw"]).text(), r#"{"id":"1","name":"Zoë"}"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_import_resumes_unless_its_file_has_changed() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let records = |from: usize| -> String { (from..from + RECORDS).map(|id| format!("{{\"id\":{id}}}\n")).collect() };
    let file = starling.file("records.jsonl", &records(0));

    kill_an_import(&starling, "resumed", &file).await;
    let resumed = starling.json(0, &["import", "resumed", &file, "--key", "id"]);
    let count = |name: &str| usize::try_from(resumed[name].as_u64().unwrap()).unwrap();
    assert_eq!((&resumed["complete"], count("failed"), count("with_siblings")), (&true.into(), 0, 0));
    assert!(count("skipped") > 0, "the import started again at the beginning: {resumed}");
    assert_eq!((count("skipped") + count("records"), count("stored") + count("repeated")), (RECORDS, count("records")));
    let keys = starling.run(&["keys", "resumed", "--limit", &RECORDS.to_string()]).text();
    assert_eq!(keys.lines().count(), RECORDS);

    kill_an_import(&starling, "changed", &file).await;
    starling.file("records.jsonl", &records(1));
    let refused = starling.error(1, &["import", "changed", &file, "--key", "id"]);
    assert!(text(&refused["message"]).contains("has changed since an earlier import"), "{refused}");
    let restarted = starling.json(0, &["import", "changed", &file, "--key", "id", "--restart"]);
    assert_eq!((&restarted["records"], &restarted["skipped"]), (&RECORDS.into(), &0.into()));
}

/// Starts an import, and kills it once it has saved some progress.
async fn kill_an_import(starling: &Starling, bucket: &str, file: &str) {
    let mut import = starling.command(&["import", bucket, file, "--key", "id", "--concurrency", "1"]);
    let mut import = import.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    eventually("the import saves its progress", || {
        let ended = import.try_wait().unwrap();
        assert!(ended.is_none(), "the import ended before it was killed: {ended:?}");
        let files = starling.import_progress();
        let has_progress = files.iter().any(|file| file.contains(bucket) && !file.contains("done = 0\n"));
        async move { if has_progress { Ok(()) } else { Err(format!("{files:?}")) } }
    })
    .await;
    import.kill().unwrap();
    import.wait().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_benchmark_measures_reads_and_writes() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let duration = short_or_soak("1s", "60s");
    let options = ["bench", "--duration", duration, "--warm-up", "0s", "--clients", "4", "--keys", "100"];
    let bench = starling.json(0, &options);
    assert_eq!((&bench["workload"], &bench["clients"]), (&"mixed".into(), &4.into()));
    assert_eq!(list(&bench["errors"]).len(), 0, "{bench}");
    for (operation, name) in list(&bench["operations"]).iter().zip(["get", "put"]) {
        assert_eq!(text(&operation["operation"]), name);
        let latency = |percentile: &str| operation["latency_us"][percentile].as_u64().unwrap();
        assert!(operation["count"].as_u64().unwrap() > 0 && operation["per_second"].as_f64().unwrap() > 0.0);
        assert!(0 < latency("p50") && latency("p50") <= latency("p99") && latency("p99") <= latency("max"));
    }
    assert!(bench["nodes"]["cpu_us_per_operation"].as_f64().unwrap() > 0.0, "{bench}");
    let shown = starling.run(&options);
    let expected = "preparing 100 keys in the bucket bench; the measurement starts after that\n";
    assert!(shown.code == Some(0) && shown.stderr.contains(expected), "{}", shown.stderr);
    assert_eq!(bench["debug_build"], cfg!(debug_assertions));
    assert_eq!(shown.text().contains("measure the binaries of `make install`"), cfg!(debug_assertions));

    let (histogram, chart) = (starling.file("b.hlog", ""), starling.file("b.svg", ""));
    let files = ["--histogram", &histogram, "--chart", &chart];
    let reading = starling.run(&[&options[..], &["--workload", "c", "--rate", "100"], &files].concat());
    let expected = "reading 100 keys of an earlier run in the bucket bench\n";
    assert!(reading.code == Some(0) && reading.stderr.contains(expected), "{}", reading.stderr);
    assert!(fs::read_to_string(histogram).unwrap().contains("Tag=get,"));
    assert!(fs::read_to_string(chart).unwrap().starts_with("<svg"));
    let refused = starling.run(&[&options[..], &["--chart", "/nowhere/b.svg"]].concat());
    assert!(refused.code == Some(1) && refused.stderr.contains("cannot write /nowhere/b.svg"), "{}", refused.stderr);
    assert!(!refused.stderr.contains("preparing"), "the file is created first: {}", refused.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_benchmark_counts_reads_of_keys_that_have_disappeared() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let options = ["bench", "--workload", "get", "--duration", "1s", "--warm-up", "0s", "--keys", "20"];
    assert_eq!(starling.json(0, &options)["not_found"], 0);
    let marker: Value = serde_json::from_str(values(&starling.json(0, &["get", "bench", "filled"]))[0]).unwrap();
    for number in 1..20 {
        starling.json(0, &["delete", "bench", &format!("{}-{number:08}", text(&marker["prefix"]))]);
    }
    assert!(starling.json(0, &options)["not_found"].as_u64().unwrap() > 0);
}

/// The values of a `get`, sorted.
fn values(get: &Value) -> Vec<&str> {
    let mut values: Vec<&str> = list(&get["siblings"]).iter().map(|sibling| text(&sibling["value"]["utf8"])).collect();
    values.sort_unstable();
    values
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shell_script_ends_at_the_first_command_that_fails() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let script = "put carts alice '3 apples' # for now\n\nset w all\nset r one\nput carts bob \"it's beans\" --explain\n\
                  get carts bob\nset\nunset w\nget carts nobody\nput carts carol never\n";
    let script = starling.file("script", script);
    let run_script = |flags: &[&str]| {
        let mut shell = starling.command(&[&["shell"], flags].concat());
        shell.stdin(fs::File::open(&script).unwrap()).output().unwrap()
    };
    let output = run_script(&["-o", "json"]);
    assert_eq!(
        output.status.code(),
        Some(3),
        "the key `nobody` does not exist: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    let printed = String::from_utf8(output.stdout).unwrap();
    let lines: Vec<&str> = printed.lines().collect();
    let json = |line: usize| -> Value { serde_json::from_str(lines[line]).unwrap() };
    assert_eq!(json(1)["explain"]["quorum"]["replicas"], 3, "`set w all` applies");
    assert_eq!(values(&json(2)), ["it's beans"]);
    assert_eq!(lines[3..5], ["set r one", "set w all"]);
    assert_eq!(json(5)["found"], false);
    assert_eq!(lines.len(), 6, "the script goes on after a failed command: {printed}");
    assert_eq!(starling.json(3, &["get", "carts", "carol"])["found"], false);
    // A second put would add a sibling, and a pipe takes only a single value.
    starling.json(0, &["delete", "carts", "bob", "--w", "all"]);
    let human = run_script(&[]);
    assert!(String::from_utf8_lossy(&human.stdout).contains("it's beans"));
    starling.file("script", "put carts dora -\n3 figs\n");
    assert!(run_script(&[]).status.success());
    let dora = starling.json(0, &["get", "carts", "dora"]);
    assert_eq!(values(&dora), ["3 figs\n"], "`put -` reads the value from the rest of the script");
    for (line, code, message) in
        [("put carts 'x\n", 2, "not closed"), ("shell\n", 2, "already"), ("delet carts x\n", 2, "'delete'")]
    {
        starling.file("script", line);
        let refused = run_script(&[]);
        let stderr = String::from_utf8_lossy(&refused.stderr);
        assert!(refused.status.code() == Some(code) && stderr.contains(message), "{line}: {stderr}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interactive_shell_completes_buckets_and_keys_and_saves_its_history() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    starling.json(0, &["put", "carts", "alice", "3 apples"]);
    let (mut keyboard, screen, mut shell) = run_in_terminal(starling.command(&["shell"]));
    let wait_for_output = async |expected: &str| {
        eventually("the terminal shows the output", || async {
            let screen = screen.lock().unwrap().clone();
            if screen.contains(expected) { Ok(()) } else { Err(screen) }
        })
        .await;
    };
    wait_for_output("starling> ").await;
    keyboard.write_all(b"get ca\tal\t\r").unwrap();
    wait_for_output("get carts alice").await;
    wait_for_output("3 apples").await;
    keyboard.write_all(b"exit\r").unwrap();
    assert!(blocking(|| shell.wait().unwrap()).success());
    let history = fs::read_to_string(starling.home().join(".local/state/starling/history")).unwrap();
    assert!(history.lines().any(|line| line.trim_end() == "get carts alice"), "{history}");
}

/// Runs a command in a pseudoterminal. Returns its input, all its output so far, and the process.
pub fn run_in_terminal(mut command: Command) -> (fs::File, Arc<Mutex<String>>, Child) {
    let controller = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&controller).unwrap();
    unlockpt(&controller).unwrap();
    let name = ptsname(&controller, Vec::new()).unwrap().into_string().unwrap();
    let terminal = fs::File::options().read(true).write(true).open(name).unwrap();
    let stdio = || Stdio::from(terminal.try_clone().unwrap());
    let process = command.env("TERM", "xterm").stdin(stdio()).stdout(stdio()).stderr(stdio()).spawn().unwrap();
    let keyboard = fs::File::from(controller);
    let (mut output, screen) = (keyboard.try_clone().unwrap(), Arc::new(Mutex::new(String::new())));
    let shown = Arc::clone(&screen);
    std::thread::spawn(move || {
        let mut bytes = [0; 4096];
        // Reading fails once the process has closed the terminal.
        while let Ok(length @ 1..) = output.read(&mut bytes) {
            shown.lock().unwrap().push_str(&String::from_utf8_lossy(&bytes[..length]));
        }
    });
    (keyboard, screen, process)
}
