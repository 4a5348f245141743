//! `starling chaos run -- COMMAND` runs the user's own program beside the faults.

use std::fs;

use rustix::process::{Pid, test_kill_process};
use serde_json::Value;
use starling_tests::{CommandOutput, Starling, eventually, program, text};

fn run(starling: &Starling, options: &[&str], script: &str) -> CommandOutput {
    let run = ["chaos", "run", "--nodes", "3", "--faults", "kill", "--seed", "3", "-o", "json"];
    let cli = program("starling");
    starling.run(&[&run, options, &["--", "sh", "-c", script, cli.to_str().unwrap()]].concat())
}

/// Waits for the first kill.
const UNTIL_A_FAULT: &str = r#"until "$0" doctor 2>&1 | grep -q 'wrong: nodes'; do sleep 0.1; done"#;

#[test]
fn a_command_finds_the_cluster_and_its_output_is_reported_beside_the_faults() {
    let starling = Starling::without_cluster();
    let report = starling.home().join("report");
    let report = report.to_str().unwrap();
    let script = format!(
        r#"set -e; {UNTIL_A_FAULT}
        "$0" put carts alice '<b>figs' >/dev/null; "$0" get carts alice; echo
        for turn in 1 2 3; do
            curl -s --retry 5 --retry-all-errors --noproxy '*' "$AWS_ENDPOINT_URL_DYNAMODB" -d '{{}}' \
                -H 'X-Amz-Target: DynamoDB_20120810.ListTables' | grep -q TableNames
        done
        echo "$STARLING_URLS" | tr , '\n' | grep -c '^http://127.0.0.1:' >&2; exit 7"#
    );
    let output = run(&starling, &["--report", report], &script);
    assert_eq!(output.code, Some(10), "{}", output.stderr);
    let outcome = output.json();
    assert!(outcome["finding"] == "command-failed" && outcome["program"]["exit_code"] == 7, "{outcome}");
    assert!(output.stderr.contains("is killed\n") && output.stderr.contains("s | 3\n"), "{}", output.stderr);
    let page = fs::read_to_string(text(&outcome["page"])).unwrap();
    let timeline = page.split_once("beside the faults").unwrap().1.split_once("<table").unwrap().1;
    assert!(timeline.find("is killed").unwrap() < timeline.find("&lt;b&gt;figs").unwrap());
    assert_eq!(starling.json(10, &["chaos", "report", report]), outcome);
    assert!(starling.error(2, &["chaos", "replay", report]).to_string().contains("run it yourself"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_outlasts_its_limit_is_stopped_with_its_children() {
    let starling = Starling::without_cluster();
    let pid = starling.home().join("pid");
    let script = format!("trap 'echo cleaned up' INT; setsid sleep 600 & echo $! >{}; wait", pid.display());
    let output = run(&starling, &["--duration", "5s"], &script);
    assert!(output.stderr.contains("| cleaned up"), "{}", output.stderr);
    assert_eq!((output.code, &output.json()["program"]["exit_code"]), (Some(4), &Value::Null));
    let child = Pid::from_raw(fs::read_to_string(pid).unwrap().trim().parse().unwrap()).unwrap();
    eventually("the child has ended", || async { test_kill_process(child).err().ok_or_else(String::new) }).await;
}

#[test]
fn a_command_gets_no_logins_from_configuration_files() {
    let starling = Starling::without_cluster();
    let script = r#"set -eu; cat "$AWS_CONFIG_FILE" "$AWS_SHARED_CREDENTIALS_FILE" "$STARLING_CONFIG" | wc -c; exit 7"#;
    let output = run(&starling, &[], script);
    assert!(output.json()["program"]["exit_code"] == 7 && output.stderr.contains("s | 0\n"), "{}", output.stderr);
}

#[test]
fn a_command_that_survives_the_faults_succeeds_and_a_missing_command_is_a_mistake() {
    let starling = Starling::without_cluster();
    let writes = r#"for n in $(seq 40); do "$0" put carts "$n" v >/dev/null; sleep 0.05; done"#;
    let output = run(&starling, &[], &format!("{UNTIL_A_FAULT}; {writes}"));
    assert_eq!((output.code, &output.json()["finding"]), (Some(0), &"kept".into()), "{}", output.stderr);
    let missing = starling.run(&["chaos", "run", "--nodes", "3", "--", "no-such-program"]);
    assert!(missing.code == Some(2) && missing.stderr.contains("cannot run `no-such-program`"), "{}", missing.stderr);
}

#[test]
fn the_faults_of_a_seed_do_not_depend_on_the_time_limit() {
    let starling = Starling::without_cluster();
    let first_faults = |limit: &str| {
        let plan = run(&starling, &["--dry-run", "--duration", limit], "true").json();
        starling_tests::list(&plan["steps"])[..10].to_vec()
    };
    assert_eq!(first_faults("2m"), first_faults("1h"));
}
