//! `starling local up --secure`.

use std::path::Path;
use std::process::Command;

use starling_tests::{Local, Starling, list, program, text};

use super::mode;

const TUTORIAL: &str = include_str!("../../../../docs/guide/tutorial.md");

/// Runs lines of a shell script that finds the local cluster by itself. Each line must end with its exit code.
fn run_script(starling: &Starling, local: &Local, lines: &[(&str, i32)]) -> String {
    let checked = |(line, code): &(&str, i32)| format!("{line}\n[ $? = {code} ] || exit 1\n");
    let mut shell = Command::new("sh");
    for (name, value) in starling.command(&[]).get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    let path = format!("{}:{}", program("starling").parent().unwrap().display(), std::env::var("PATH").unwrap());
    shell.env("PATH", path).env("STARLING_LOCAL_DIR", local.dir()).current_dir(starling.home());
    let script = format!("exec 2>&1\nset -x\n{}", lines.iter().map(checked).collect::<String>());
    let output = shell.args(["-c", &script]).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let failed = printed.lines().rfind(|line| line.starts_with("+ starling")).unwrap_or_default();
    assert!(output.status.success(), "failed at or after `{failed}`:\n{printed}");
    printed
}

/// Parses a line of the tutorial into a command and its expected exit code. The code is 0 unless a comment names
/// another.
fn command_of(line: &str) -> Option<(&str, i32)> {
    let line = line.strip_prefix("    ")?;
    let is_command = ["starling ", "sleep ", "printf ", "certs=", "curl "].iter().any(|start| line.starts_with(start));
    let named = line.split_once("exit code ").map(|(_, code)| code.parse().unwrap());
    is_command.then_some((line, named.unwrap_or(0)))
}

#[test]
fn the_commands_of_the_tutorial_work_on_a_secure_cluster() {
    let starling = Starling::without_cluster();
    let local = Local::up_with(&starling, &["--secure"]);
    let status = local.run(&["status", "-o", "json"]).json();
    let tutorial = TUTORIAL
        .replace("127.0.0.1:7482", text(&status["nodes"][2]["http"]))
        .replace("bench --duration 5s", "bench --duration 1s --warm-up 0s --keys 64 --http");
    let commands: Vec<(&str, i32)> = tutorial.lines().filter_map(command_of).collect();
    assert!(commands.len() > 50, "{commands:?}");
    let printed = run_script(&starling, &local, &commands);
    assert!(printed.contains("\nerror: permission denied: alice may not write `lists`\n"), "{printed}");
    assert!(printed.contains("\nok: security: the nodes require TLS and a login"), "{printed}");
    assert_eq!(mode(starling.home().join("lists.jsonl")), 0o600);
}

#[test]
fn an_open_local_cluster_becomes_secure_with_its_data_and_stays_so() {
    let starling = Starling::without_cluster();
    let local = Local::up_with(&starling, &["--nodes", "3"]);
    let printed = run_script(
        &starling,
        &local,
        &[
            ("starling put carts bob apples --w all", 0),
            ("starling local up --secure", 2),
            ("starling local down", 0),
            ("starling local up --secure -- --chaos", 2),
            // A client's TLS variables affect neither the nodes nor the login that `starling local` uses.
            ("STARLING_CERTS_DIR=/nowhere STARLING_TLS_KEY_FILE=/nowhere starling local up --secure", 0),
            ("starling get carts bob --raw | grep -x apples", 0),
            ("starling local up -- --chaos", 2),
            ("starling chaos run --local", 2),
            ("starling user add alice --role reader", 0),
            ("starling certs client alice --certs-dir $STARLING_LOCAL_DIR/cluster-certs", 0),
            ("starling whoami --user alice | grep 'user  *alice'", 0),
        ],
    );
    for expected in
        ["runs without TLS", "the dashboard is at https://", "curl --cacert", "is secure: its nodes refuse --chaos"]
    {
        assert!(printed.contains(expected), "no `{expected}` in\n{printed}");
    }
    let status = local.run(&["status", "-o", "json"]).json();
    assert!(list(&status["nodes"]).iter().all(|node| node["protection"] == "require"), "{status}");
    assert_eq!(local.run(&["down"]).code, Some(0));
    assert_eq!(local.run(&["wipe", "-y"]).code, Some(0));
    assert!(!Path::new(text(&status["certs_dir"])).exists());
}
