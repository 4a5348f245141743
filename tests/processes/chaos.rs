//! `starling chaos` finds broken promises in faulty builds, and none in the correct build.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use starling_tests::{CommandOutput, Local, Starling, blocking, eventually, list, program, short_or_soak, text};

#[test]
fn an_experiment_ends_with_a_verdict_and_an_html_report() {
    let starling = Starling::without_cluster();
    let report_dir = starling.home().join("report");
    let report_dir = report_dir.to_str().unwrap();
    let faults = ["--faults", "kill,pause,partition,disk-full"];
    let run = ["chaos", "run", "--seed", "3", "--duration", "15s", "--rate", "200", "--report", report_dir];
    let outcome = starling.json(0, &[&run[..], &faults[..]].concat());
    assert!(outcome["finding"] == "kept" && outcome["faults"].as_u64() > Some(3), "{outcome}");
    assert!(outcome["acknowledged"].as_u64() > Some(100), "{outcome}");
    assert!(list(&outcome["availability"]).iter().any(|phase| phase["fault"] == "kill"), "{outcome}");
    assert_eq!(outcome["missed"], 0, "{outcome}");
    for promise in ["shows every strictly acknowledged write", "at most one is acknowledged"] {
        assert!(list(&outcome["promises"]).iter().any(|it| text(&it["promise"]).contains(promise)), "{outcome}");
    }

    let page = fs::read_to_string(text(&outcome["page"])).unwrap();
    assert!(page.contains("No promise was broken") && page.contains("n5"));
    assert!(!page.contains("http") && !page.contains("<script"), "the report must be one self-contained file");
    fs::remove_file(text(&outcome["page"])).unwrap();
    assert_eq!(starling.json(0, &["chaos", "report", report_dir]), outcome);
    assert_eq!(fs::read_to_string(text(&outcome["page"])).unwrap(), page);
}

#[test]
fn wrong_clocks_break_no_promise() {
    let starling = Starling::without_cluster();
    let run = ["chaos", "run", "--seed", "4", "--duration", "10s", "--rate", "200", "--faults", "clock"];
    for mode in [&[][..], &["--last-write-wins"]] {
        let outcome = starling.json(0, &[&run[..], mode].concat());
        assert!(outcome["finding"] == "kept" && outcome["faults"].as_u64() > Some(0), "{outcome}");
    }
}

#[test]
fn counters_sets_and_maps_keep_their_promises() {
    let starling = Starling::without_cluster();
    let run = ["chaos", "run", "--seed", "3", "--nodes", "3", "--duration", "6s", "--rate", "100", "--split-clients"];
    for workload in ["counters", "sets", "maps"] {
        let outcome = starling.json(0, &[&run[..], &["--faults", "kill,partition", "--workload", workload]].concat());
        assert_eq!(outcome["finding"], "kept", "{outcome}");
        let is_typed = |tested: &Value| text(&tested["promise"]).contains("increment, element or field");
        assert!(list(&outcome["promises"]).iter().any(is_typed), "{outcome}");
    }
}

#[test]
fn strict_keys_and_locks_are_linearizable() {
    let run = ["chaos", "run", "--seed", "3", "--nodes", "3", "--duration", "6s", "--rate", "200", "--split-clients"];
    let strict = ["--faults", "kill,partition", "--workload", "strict"];
    let outcome = Starling::without_cluster().json(0, &[&run[..], &strict].concat());
    assert_eq!(outcome["finding"], "kept", "{outcome}");
    for promise in ["linearizable", "one holder at a time"] {
        assert!(
            list(&outcome["promises"]).iter().any(|tested| text(&tested["promise"]).contains(promise)),
            "{outcome}"
        );
    }
}

#[test]
fn items_are_linearizable_through_the_dynamodb_api_while_nodes_are_killed() {
    let short = ["--nodes", "3", "--duration", "6s", "--rate", "200", "--faults", "kill"];
    let options = short_or_soak(&short[..], &["--split-clients"][..]);
    let run = ["chaos", "run", "--seed", "3", "--workload", "tables"];
    let outcome = Starling::without_cluster().json(0, &[&run[..], options].concat());
    assert!(outcome["finding"] == "kept" && outcome["acknowledged"].as_u64() > Some(30), "{outcome}");
    let is_checked = |it: &Value| text(&it["promise"]).contains("linearizable") && it["excused"] == 0;
    assert!(list(&outcome["promises"]).iter().any(is_checked), "{outcome}");
}

#[test]
fn ranges_and_queries_of_strict_keys_keep_their_promises_while_a_node_is_killed() {
    let run = ["chaos", "run", "--seed", "3", "--nodes", "3", "--duration", "6s", "--rate", "100", "--faults", "kill"];
    let outcome = Starling::without_cluster().json(0, &[&run[..], &["--workload", "ordered-strict"]].concat());
    assert_ranges_were_checked(&outcome);
}

fn assert_ranges_were_checked(outcome: &Value) {
    let promises =
        list(&outcome["promises"]).iter().filter(|it| text(&it["promise"]).starts_with("a range or a query"));
    assert!(outcome["finding"] == "kept" && promises.count() == 3, "{outcome}");
}

#[test]
fn every_read_of_the_bank_has_the_same_total() {
    let short = ["--nodes", "3", "--duration", "6s", "--rate", "100", "--faults", "kill,partition"];
    let options = short_or_soak(&short[..], &["--split-clients"][..]);
    let starling = Starling::without_cluster();
    let report_dir = starling.home().join("report");
    let report_dir = report_dir.to_str().unwrap();
    let run = ["chaos", "run", "--seed", "3", "--workload", "bank", "--report", report_dir];
    let outcome = starling.json(0, &[&run[..], options].concat());
    let bank = &outcome["bank"];
    assert!(outcome["finding"] == "kept" && bank["reads"].as_u64() > Some(1) && bank["wrong_reads"] == 0, "{outcome}");
    let claim = "reads of all 20 accounts: every read had the same total, 20,000.";
    assert!(fs::read_to_string(text(&outcome["page"])).unwrap().contains(claim));
    assert!(starling.run(&["chaos", "report", report_dir]).text().contains(claim));
}

#[test]
fn connections_that_die_silently_break_no_promise() {
    let run = ["chaos", "run", "--seed", "4", "--duration", "10s", "--rate", "100", "--faults", "silence"];
    let outcome = Starling::without_cluster().json(0, &run);
    assert!(outcome["finding"] == "kept" && outcome["faults"].as_u64() > Some(0), "{outcome}");
}

/// One node loses its disk and recovers; another is lost with its disk, and is replaced.
#[tokio::test(flavor = "multi_thread")]
async fn no_data_is_lost_when_disks_are_lost_one_after_another() {
    let starling = Starling::without_cluster();
    let report_dir = starling.home().join("report");
    let report_dir = report_dir.to_str().unwrap();
    // The duration is only an upper limit: the test interrupts the run after both faults.
    let run = ["chaos", "run", "--seed", "29", "--duration", "10m", "--rate", "200", "--faults", "wipe,replace"];
    let mut experiment = RunningExperiment::start(&starling, &[&run[..], &["--report", report_dir]].concat());
    for fault in ["loses its disk", "is lost for good"] {
        experiment.wait_for_log(fault).await;
    }
    experiment.send(Signal::INT);
    assert_eq!(experiment.wait_for_exit(), Some(0), "{}", experiment.log());
    let outcome = starling.json(0, &["chaos", "report", report_dir]);
    assert!(outcome["finding"] == "kept" && outcome["lost_with_disks"] == 0, "{outcome}");
    assert!(outcome["faults"].as_u64() >= Some(2), "{outcome}");
}

/// Each client is on the same side of the partition as one node. Default requests wait while that side has too few
/// primaries of the key.
#[test]
fn default_requests_wait_on_the_side_of_a_partition_that_lacks_their_primaries() {
    let starling = Starling::without_cluster();
    let report_dir = starling.home().join("report");
    let run = ["chaos", "run", "--seed", "12", "--duration", "12s", "--rate", "300", "--faults", "partition"];
    let split = ["--workload", "register", "--split-clients"];
    let outcome = starling.json(0, &[&run[..], &split, &["--report", report_dir.to_str().unwrap()]].concat());
    assert_eq!(outcome["finding"], "kept", "{outcome}");

    let report: Value = serde_json::from_slice(&fs::read(report_dir.join("report.json")).unwrap()).unwrap();
    // Forecasts are in thousandths. With two nodes cut off from three, little more than half of all reads are possible.
    let is_partitioned = list(&report["forecasts"]).iter().map(|forecast| forecast["reads"].as_u64().unwrap() < 700);
    let seconds = list(&report["seconds"]).iter().zip(is_partitioned);
    let partitioned: Vec<&Value> = seconds.filter_map(|(second, is_cut)| is_cut.then_some(second)).collect();
    // The partition lasts for seconds, and a slow machine only makes the wait longer.
    let has_waited = |second: &&Value| second["p99_us"].as_u64() > Some(1_000_000);
    assert!(partitioned.iter().any(has_waited), "{partitioned:?}");
}

#[test]
fn a_sloppy_experiment_expects_writes_on_both_sides_of_a_partition() {
    let starling = Starling::without_cluster();
    let report_dir = starling.home().join("report");
    let run = ["chaos", "run", "--seed", "12", "--duration", "12s", "--rate", "100", "--faults", "partition"];
    let sloppy = ["--sloppy", "--split-clients", "--report", report_dir.to_str().unwrap()];
    let outcome = starling.json(0, &[&run[..], &sloppy].concat());
    assert!(outcome["finding"] == "kept" && outcome["strict_requests"].as_u64() > Some(0), "{outcome}");

    let report: Value = serde_json::from_slice(&fs::read(report_dir.join("report.json")).unwrap()).unwrap();
    let favours_writes = |forecast: &Value| forecast["writes"].as_u64() > forecast["reads"].as_u64();
    assert!(list(&report["forecasts"]).iter().any(favours_writes), "{}", report["forecasts"]);
}

#[test]
fn an_invalid_experiment_is_refused() {
    let starling = Starling::without_cluster();
    let refused = |args: &[&str]| {
        let error = starling.error(2, &[&["chaos", "run", "--duration", "10s"], args].concat());
        text(&error["message"]).to_owned()
    };
    assert!(refused(&["--r", "4"]).contains("r=4"), "{}", refused(&["--r", "4"]));
    assert!(refused(&["--w", "0"]).contains('w'), "{}", refused(&["--w", "0"]));
    assert!(refused(&["--nodes", "4", "--faults", "leave"]).contains("none of these faults"));
    assert!(refused(&["--containers", "n1,n2,n1"]).contains("n1 is named twice"));
    assert!(refused(&["--containers", "n1,n2,n3", "--faults", "wipe"]).contains("keep their volumes"));
    assert!(refused(&["--workload", "maps", "--last-write-wins"]).contains("maps merge concurrent updates"));
    assert!(refused(&["--workload", "strict", "--r", "one"]).contains("always use a majority"));
    assert!(refused(&["--workload", "strict", "--sloppy"]).contains("always use a majority"));
    assert!(refused(&["--workload", "ordered", "--regions", "2"]).contains("leave out --regions"));
    assert!(refused(&["--workload", "bank", "--regions", "2"]).contains("strict or bank"));
    assert!(refused(&["--workload", "tables", "--containers", "n1,n2,n3"]).contains("HTTP ports"));
    assert!(refused(&["--local", "/nowhere"]).contains("no cluster"));
}

#[test]
fn a_build_that_ignores_contexts_is_caught() {
    assert_caught("ignore-context", 300, &["not superseded"]);
}

#[test]
fn a_build_where_the_last_arrival_wins_is_caught() {
    assert_caught("last-arrival-wins", 300, &["stale read", "context went backwards"]);
}

#[test]
fn a_build_that_loses_writes_of_the_same_batch_is_caught() {
    assert_caught("batch-from-one-base", 1000, &["acknowledged write lost"]);
}

/// Runs nodes with a deliberate fault, and expects the checker to find one of these assertions broken. An overloaded
/// machine answers too few requests, so a second attempt sends the same number of requests at a lower rate.
fn assert_caught(fault: &str, rate: u32, assertions: &[&str]) {
    let starling = Starling::without_cluster();
    let run = |(rate, duration): (u32, &str)| {
        let rate = rate.to_string();
        let run = ["chaos", "run", "--seed", "5", "--duration", duration, "--faults", "kill,pause", "--rate", &rate];
        let mut command = starling.command(&[&run[..], &["-o", "json"]].concat());
        let broken = command.env("STARLING_NODE_BIN", program("starling-node-broken")).env("DELIBERATE_FAULT", fault);
        let output = broken.output().unwrap();
        let (code, stderr) = (output.status.code(), String::from_utf8(output.stderr).unwrap());
        CommandOutput { code, stdout: output.stdout, stderr }
    };
    let mut output = run((rate, "10s"));
    if output.code == Some(0) {
        output = run((rate / 5, "50s"));
    }
    assert_eq!(output.code, Some(1), "the fault was not found: {} {}", output.text(), output.stderr);
    let outcome = output.json();
    let is_expected = |violation: &Value| assertions.contains(&text(&violation["assertion"]));
    assert!(list(&outcome["violations"]).iter().any(is_expected), "{}", outcome["violations"]);
    fs::remove_dir_all(text(&outcome["kept"])).unwrap();
}

#[test]
fn an_experiment_leaves_an_existing_cluster_as_it_was() {
    let starling = Starling::without_cluster();
    let local = Local::up(&starling);
    let status = local.run(&["status", "-o", "json"]).json();
    let node = text(&status["nodes"][0]["address"]);
    let put = ["put", "carts", "alice", "apples", "--w", "all", "--node", node];
    assert_eq!(starling.run(&put).code, Some(0));

    let run = ["chaos", "run", "--seed", "1", "--duration", "8s", "--rate", "100", "--local", local.dir()];
    for run in [&run[..], &[&run[..], &["--dry-run"]].concat()] {
        let refused = starling.error(2, run);
        assert!(text(&refused["message"]).contains("was not started with --chaos"), "{refused}");
    }
    let refused = starling.error(2, &[&run[..], &["--faults", "join"]].concat());
    assert!(text(&refused["message"]).contains("`join` is for nodes that are started"), "{refused}");
    let outcome = starling.json(0, &[&run[..], &["--faults", "kill,pause", "--workload", "ordered"]].concat());
    assert_ranges_were_checked(&outcome);
    assert!(outcome["left_behind"].is_null(), "{outcome}");
    let indexes = starling.json(0, &["index", "list", "--node", node]);
    assert!(list(&indexes["indexes"]).is_empty(), "{indexes}");

    assert_eq!(local.run(&["down"]).code, Some(0));
    assert_eq!(local.run(&["up", "--", "--chaos"]).code, Some(0));
    let outcome = starling.json(0, &run);
    assert!(outcome["finding"] == "kept" && outcome["faults"].as_u64() > Some(0), "{outcome}");

    let status = starling.json(0, &["cluster", "status", "--node", node]);
    let is_unharmed = |node: &Value| node["state"] == "serving" && node["chaos"] == "possible";
    assert!(list(&status["nodes"]).iter().all(is_unharmed), "{status}");
    assert!(starling.run(&["get", "carts", "alice", "--node", node]).text().starts_with("apples\n"));
    let buckets = starling.json(0, &["buckets", "--node", node]);
    for bucket in list(&buckets["buckets"]).iter().map(text).filter(|bucket| *bucket != "carts") {
        assert_eq!(starling.run(&["keys", bucket, "--node", node]).text(), "", "the experiment left data in {bucket}");
    }
    assert!(Path::new(local.dir()).exists());
}

/// Three of four nodes lose their disks in turn. If the experiment did not wait for each rebuild, some carts would lose
/// all replicas.
#[tokio::test(flavor = "multi_thread")]
async fn existing_data_survives_an_experiment_that_wipes_disks() {
    let starling = Starling::without_cluster();
    let local = Local::up(&starling);
    let status = local.run(&["status", "-o", "json"]).json();
    let node = text(&status["nodes"][3]["address"]);
    let records = starling.home().join("carts.jsonl");
    let record = |n: usize| format!("{{\"id\":\"k{n}\",\"cart\":\"{}\"}}\n", "apples ".repeat(300));
    fs::write(&records, (0..5_000).map(record).collect::<String>()).unwrap();
    let import = ["import", "carts", records.to_str().unwrap(), "--key", "id", "--node", node];
    starling.json(0, &import);

    let run = ["chaos", "run", "--seed", "138", "--duration", "10m", "--rate", "100", "--faults", "wipe"];
    let mut experiment = RunningExperiment::start(&starling, &[&run[..], &["--local", local.dir()]].concat());
    for victim in ["n1", "n2", "n3"] {
        experiment.wait_for_log(&format!("{victim} loses its disk")).await;
    }
    experiment.send(Signal::INT);
    assert_eq!(experiment.wait_for_exit(), Some(0), "{}", experiment.log());
    let verified = starling.json(0, &[&import[..], &["--verify", "--r", "all"]].concat());
    assert_eq!(verified["matching"], 5_000, "{verified}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_experiment_resumes_the_paused_nodes_of_an_existing_cluster() {
    let starling = Starling::without_cluster();
    let local = Local::up(&starling);
    let run = ["chaos", "run", "--local", local.dir(), "--faults", "pause", "--duration", "2m", "--rate", "100"];
    let processes = || {
        let status = local.run(&["status", "-o", "json"]).json();
        list(&status["nodes"]).iter().map(|node| text(&node["process"]).to_owned()).collect::<Vec<_>>()
    };
    for signal in [Signal::INT, Signal::TERM] {
        let mut command = starling.command(&[&run[..], &["-o", "json"]].concat());
        let experiment = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        // The verdict needs one complete fault, so the test interrupts the run during the second pause.
        for wants_pause in [true, false, true] {
            eventually("a node is paused or resumed", || async {
                let processes = processes();
                let is_paused = processes.iter().any(|process| process == "paused");
                (is_paused == wants_pause).then_some(()).ok_or_else(|| processes.join(", "))
            })
            .await;
        }
        send(&experiment, signal);
        let output = blocking(|| experiment.wait_with_output().unwrap());
        let stderr = String::from_utf8(output.stderr).unwrap();
        let output = CommandOutput { code: output.status.code(), stdout: output.stdout, stderr };
        assert_eq!(output.code, Some(0), "{signal:?}: {}", output.stderr);
        assert!(output.json()["interrupted"] == true && output.json()["finding"] == "kept", "{}", output.text());
        assert_eq!(processes(), ["running"; 4], "{signal:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_interrupt_skips_the_verdict_and_still_removes_all_nodes() {
    let starling = Starling::without_cluster();
    let run = ["chaos", "run", "--faults", "kill", "--duration", "2m", "--rate", "100"];
    let mut experiment = RunningExperiment::start(&starling, &run);
    for message in ["injecting faults", "interrupted"] {
        experiment.wait_for_log(message).await;
        experiment.send(Signal::INT);
    }
    let (code, log) = (experiment.wait_for_exit(), experiment.log());
    assert!(code == Some(4) && log.contains("nothing was judged"), "{log}");
    assert_eq!(fs::read_dir(&experiment.temp_dir).unwrap().count(), 0, "{log}");
}

/// An experiment in progress, observed through its log.
struct RunningExperiment {
    process: Child,
    log: PathBuf,
    /// The temporary directory in which the experiment's nodes keep their data.
    temp_dir: PathBuf,
}

impl RunningExperiment {
    fn start(starling: &Starling, args: &[&str]) -> RunningExperiment {
        let (log, temp_dir) = (starling.home().join("log"), starling.home().join("temp"));
        fs::create_dir(&temp_dir).unwrap();
        let mut command = starling.command(args);
        let command = command.env("TMPDIR", &temp_dir).stdout(Stdio::null()).stderr(fs::File::create(&log).unwrap());
        RunningExperiment { process: command.spawn().unwrap(), log, temp_dir }
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    /// Waits until the log contains `text`. Earlier faults may delay the text, so the time limit starts again with each
    /// new line.
    async fn wait_for_log(&self, text: &str) {
        let mut log = self.log();
        while !log.contains(text) {
            let longer = || async {
                let now = self.log();
                if now.len() > log.len() { Ok(now) } else { Err(now) }
            };
            log = eventually(&format!("the log contains {text:?}"), longer).await;
        }
    }

    fn send(&self, signal: Signal) {
        send(&self.process, signal);
    }

    fn wait_for_exit(&mut self) -> Option<i32> {
        blocking(|| self.process.wait().unwrap()).code()
    }
}

/// Kills the experiment, whose nodes end with it.
impl Drop for RunningExperiment {
    fn drop(&mut self) {
        drop(self.process.kill());
    }
}

fn send(process: &Child, signal: Signal) {
    let pid = Pid::from_raw(i32::try_from(process.id()).unwrap()).unwrap();
    kill_process(pid, signal).unwrap();
}
