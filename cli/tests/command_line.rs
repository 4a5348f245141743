//! Tests of the binary without a cluster.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use std::io::Write;
use std::net::TcpListener;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

/// A command that ignores the local cluster and the configuration of this machine.
fn starling(words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_starling"));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("STARLING_") {
            command.env_remove(name);
        }
    }
    let nowhere = env!("CARGO_TARGET_TMPDIR");
    for home in ["HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_CACHE_HOME", "XDG_STATE_HOME"] {
        command.env(home, format!("{nowhere}/no-home"));
    }
    command.args(words).stdin(Stdio::null());
    command
}

fn run(words: &[&str]) -> Output {
    starling(words).output().unwrap()
}

fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

/// An address without a listener.
fn silent_address() -> String {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string()
}

#[test]
fn usage_errors_exit_with_2_and_suggest() {
    for (words, suggestion) in [
        (&["delet", "b", "k"][..], "'delete'"),
        (&["gte", "b", "k"], "'get'"),
        (&["get", "carts/bob"], "did you mean `starling get carts bob`?"),
    ] {
        let misspelt = run(words);
        assert_eq!(misspelt.status.code(), Some(2));
        assert!(stderr(&misspelt).contains(suggestion), "{}", stderr(&misspelt));
    }
    for words in [
        &["get", "b"][..],
        &["get", "b", "k", "--r", "many"],
        &["put", "b", "k"],
        &["put", "b", "k", "v", "--file", "f"],
        &["put", "b", "k", "v", "--context", "!"],
        &["put", "b", "k", "v", "--resolve", "--context", "AQ"],
        &["put", "b", "k", "v", "--sloppy", "--pw", "1"],
        &["range", "b", "g", "--allow-incomplete"],
        &["bucket", "set", "b", "--sloppy", "on", "--pr", "1"],
        &["bucket", "set", "b", "--sloppy", "on", "--replicas", "2"],
        &["cluster", "init", "--partitions", "100"],
        &["get", "b", "k", "--node", "nowhere"],
        &["get", "b", "k", "--config", "/nowhere/config.toml"],
        &["bench", "--clients", "9", "--keys", "3"],
        &["bench", "--value-size", "31MiB"],
        &["bench", "--workload", "a", "--distribution", "latest"],
        &["bench", "--rate", "0"],
        &["keys", "b", "--limit", "0"],
        &["bucket", "set", "b", "--feed", "yes"],
        &["watch", "b", "--partitions", "9-3"],
        &["watch", "b", "--from", "1 hour ago"],
        &["backup", "create", "dir", "--interval", "1s"],
        &["backup", "create", "dir", "--follow", "--interval", "0s"],
        &["backup", "create", "dir", "--rate", "0"],
        &["backup", "create", "dir", "--encrypt-to", "alice"],
        &["backup", "list", "ftp://dir"],
        &["backup", "prune", "dir"],
        &["restore", "dir", "--at", "2020-01-01"],
        &["restore", "dir", "--replace"],
        &["import", "b", "f.jsonl", "--verify", "--replace"],
        &["import", "b", "f.jsonl", "--r", "one"],
    ] {
        assert_eq!(run(words).status.code(), Some(2), "{words:?}");
    }
}

#[test]
fn a_usage_error_is_json_if_json_was_asked_for() {
    let output = run(&["delet", "-o", "json"]);
    assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(2), ""));
    let text = stderr(&output);
    assert!(
        text.starts_with(r#"{"error":{"kind":"usage","message":"unrecognized subcommand 'delet'","hint":"#),
        "{text}"
    );
    assert_eq!(text.lines().count(), 1);
}

#[test]
fn every_command_shows_examples() {
    for path in [
        "",
        "get",
        "put",
        "delete",
        "keys",
        "watch",
        "buckets",
        "import",
        "backup",
        "backup create",
        "backup list",
        "backup verify",
        "backup prune",
        "restore",
        "locate",
        "cluster",
        "cluster init",
        "cluster status",
        "cluster ring",
        "node",
        "node info",
        "node hints",
        "local",
        "local up",
        "local down",
        "local status",
        "local kill",
        "local pause",
        "local resume",
        "local stop",
        "local start",
        "local logs",
        "local wipe",
        "bench",
        "completions",
    ] {
        let words: Vec<&str> = path.split_whitespace().chain(["--help"]).collect();
        let output = run(&words);
        assert_eq!(output.status.code(), Some(0), "{path}");
        let help = stdout(&output);
        assert!(help.contains("\nExamples:\n  "), "{path} --help shows no examples:\n{help}");
        assert!(help.lines().all(|line| line.chars().count() <= 120), "{path} --help is too wide:\n{help}");
    }
}

#[test]
fn the_help_lists_each_command_once_under_a_heading() {
    for help in [stdout(&run(&["--help"])), stdout(&run(&["-h"])), stdout(&run(&["help"])), stderr(&run(&[]))] {
        for part in ["[OPTIONS] <COMMAND>\n\nKeys:\n  get ", "\n\nCluster:\n  status ", "\n  put ", "\nEverywhere:\n"] {
            assert_eq!(help.matches(part).count(), 1, "{part:?} in {help}");
        }
        assert!(!help.contains("Commands:") && !help.contains('\u{1b}'), "{help}");
    }
    assert!(stdout(&run(&["help", "get"])).contains("Usage: starling get "));
}

#[test]
fn the_relay_is_hidden_but_accepted() {
    assert!(!stdout(&run(&["local", "--help"])).contains("\n  relay "));
    assert!(run(&["local", "relay", "--help"]).status.success());
}

#[test]
fn what_does_not_apply_to_a_bucket_type_is_refused_before_a_request() {
    let address = silent_address();
    for (line, expected) in [
        ("put b k 1 --type counters", "`starling counters add "),
        ("put b k v --type sets", "`starling sets add "),
        ("put b k v --type maps", "`starling maps update "),
        ("put b k v --type locks", "`starling lock acquire "),
        ("put b k v --type strict --w all", "--w does not apply to --type strict"),
        ("put b k v --type strict --resolve", "--resolve does not apply"),
        ("put b k v --type strict --regions 2", "--regions does not apply"),
        ("put b k v --type strict --if-context=", "the context is empty"),
        ("get b k --type strict --r one", "`starling strict get --stale`"),
        ("get b k --type locks --wait-repair", "--wait-repair does not apply"),
        ("get b k --type locks --explain", "--explain does not apply"),
        ("delete b k --type locks --pw 1", "--pw does not apply"),
        ("put b k v --type strict --sloppy", "--sloppy does not apply"),
        ("get b k --type strict --sloppy", "--sloppy does not apply"),
        ("delete-range b g --type ordered-strict --sloppy", "--sloppy does not apply"),
        ("export b f --type tables --allow-incomplete", "--allow-incomplete does not apply"),
        ("delete b k --type strict --context=", "the context is empty"),
        ("put b g/k v --type ordered-strict --w all", "--w does not apply to --type ordered-strict"),
        ("range b g --type ordered-strict --r one", "--r does not apply"),
        ("delete-range b g --type ordered-strict --w all", "--w does not apply"),
        ("range b g --type default", "ordered, ordered-strict"),
        ("strict add b k --type ordered", "strict, ordered-strict"),
        ("bucket set b --type ordered --replicas 2", "leave out --type"),
        ("put b k v --type tables", "import TABLE FILE"),
        ("range b g --type tables --from 7", "`starling sql`"),
        ("import b f --type tables --ttl 1h", "--ttl does not apply"),
        ("export b --type tables", "`--compress gzip`"),
        ("get b k --type lists", "default, counters"),
        ("counters delete b k --type sets", "'--type'"),
    ] {
        let output = starling(&["--node", &address]).args(line.split(' ')).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{line}");
        assert!(stderr(&output).contains(expected), "{line}: {}", stderr(&output));
    }
}

#[test]
fn an_impossible_range_is_refused_before_a_request() {
    let address = silent_address();
    for (line, expected) in [
        ("range b g/1", "a group ends before the first `/`"),
        ("range b g --reverse --from 2 --to 1", "swap them"),
        ("range b g --cursor g/1", "URL-safe base64"),
        ("range b g --keys --count", "cannot be used with"),
        ("range b g --cursor YWIv", "another group"),
        ("delete-range b g -y --limit 1", "'--limit'"),
        ("delete-range b g -y --to g/2020", "only the sort key"),
        ("delete-range b g -y --prefix=", "excludes no key"),
    ] {
        let output = starling(&["--node", &address]).args(line.split(' ')).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{line}");
        assert!(stderr(&output).contains(expected), "{line}: {}", stderr(&output));
    }
}

#[test]
fn the_version_names_the_build() {
    let output = run(&["--version"]);
    let text = stdout(&output);
    assert!(text.starts_with("starling 0.") && text.trim_end().ends_with(')'), "{text}");
}

#[test]
fn nothing_listening_exits_with_5_and_says_what_to_do() {
    let address = silent_address();
    for words in [&["get", "b", "k"][..], &["put", "b", "k", "v"], &["cluster", "status"], &["buckets"]] {
        let output = starling(words).args(["--node", &address]).output().unwrap();
        assert_eq!(output.status.code(), Some(5), "{words:?}");
        let text = stderr(&output);
        assert!(text.contains(&address) && text.contains("next: check that the nodes run"), "{text}");
    }
    let output = starling(&["get", "b", "k", "-o", "json"]).env("STARLING_NODES", &address).output().unwrap();
    assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(5), ""));
    let text = stderr(&output);
    assert!(text.starts_with(r#"{"error":{"kind":"unreachable","message":"#), "{text}");
    assert!(text.contains("which come from STARLING_NODES"), "{text}");
}

#[test]
fn a_silent_node_delays_a_command_only_once_by_its_timeout() {
    // Much longer than the overhead on a busy machine.
    const TIMEOUT: Duration = Duration::from_secs(10);
    // The kernel accepts connections, but no program answers.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let timeout = format!("{}s", TIMEOUT.as_secs());
    let is_over_in_time = |words: &[&str]| {
        let began = Instant::now();
        let output = starling(words).args(["--node", &address, "--timeout", &timeout]).output().unwrap();
        assert_eq!(output.status.code(), Some(5), "{words:?}");
        assert!(began.elapsed() < 2 * TIMEOUT, "{words:?} took {:?}", began.elapsed());
    };
    std::thread::scope(|scope| {
        for words in [
            &["get", "b", "k"][..],
            &["put", "b", "k", "v", "--resolve"],
            &["keys", "b"],
            &["cluster", "ring"],
            &["cluster", "init"],
        ] {
            scope.spawn(move || is_over_in_time(words));
        }
    });
}

#[test]
fn a_value_is_never_part_of_an_error() {
    let output = starling(&["put", "b", "k", "hunter2", "--node", &silent_address()]).output().unwrap();
    assert!(!stderr(&output).contains("hunter2"));
}

#[test]
fn completions_are_made_for_every_shell() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let output = run(&["completions", shell]);
        assert_eq!(output.status.code(), Some(0), "{shell}");
        assert!(stdout(&output).contains("starling"), "{shell}");
    }
}

#[test]
fn a_closed_output_is_no_failure() {
    let mut child = starling(&["completions", "bash"]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    assert_eq!((output.status.code(), stderr(&output).as_str()), (Some(0), ""));
}

#[test]
fn local_commands_say_that_there_is_no_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("none");
    for command in ["status", "down"] {
        let output = run(&["local", command, "--dir", dir.to_str().unwrap()]);
        assert_eq!(output.status.code(), Some(1));
        let text = stderr(&output);
        assert!(text.contains("there is no cluster in") && text.contains("`starling local up`"), "{text}");
    }
    assert!(!dir.exists(), "status and down create nothing");
}

#[test]
fn flags_with_a_value_for_each_node_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("none");
    for flags in [&["--name", "n1"][..], &["--log", "debug", "--listen=127.0.0.1:7401"]] {
        let output = run(&[&["local", "up", "--dir", dir.to_str().unwrap(), "--"], flags].concat());
        assert_eq!(output.status.code(), Some(2), "{flags:?}");
        assert!(stderr(&output).contains("gives each node its own"), "{}", stderr(&output));
    }
    assert!(!dir.exists(), "nothing was created");
}

#[test]
fn an_experiment_overwrites_no_report() {
    let dir = tempfile::tempdir().unwrap();
    let report = dir.path().join("report.json");
    std::fs::write(&report, "{}").unwrap();
    let output = run(&["chaos", "run", "--duration", "5s", "--report", dir.path().to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(2), "{}", stderr(&output));
    assert!(stderr(&output).contains("already holds report.json"), "{}", stderr(&output));
    assert_eq!(std::fs::read_to_string(&report).unwrap(), "{}");
}

#[test]
fn an_import_checks_its_file_before_it_connects() {
    let mut file = tempfile::NamedTempFile::with_suffix(".jsonl").unwrap();
    writeln!(file, r#"{{"id":"hunter2"}}"#).unwrap();
    let output = run(&["import", "b", file.path().to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(1));
    let text = stderr(&output);
    assert!(text.contains("no field `key`") && text.contains("there are id") && !text.contains("hunter2"), "{text}");
}

#[test]
fn an_export_that_may_be_incomplete_is_imported_only_with_permission() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    let header = starling_import::export::Header::new("c1".to_owned(), &"b".parse().unwrap(), bytes::Bytes::new());
    writeln!(file, "{}", serde_json::to_string(&starling_import::export::Line::Export(header)).unwrap()).unwrap();
    writeln!(file, r#"{{"end":{{"keys":0,"values":0,"may_be_incomplete":true}}}}"#).unwrap();
    let address = silent_address();
    let import = ["--node", &address, "import", "b", file.path().to_str().unwrap()];
    let refused = run(&import);
    assert_eq!(refused.status.code(), Some(1));
    assert!(stderr(&refused).contains("--allow-incomplete"), "{}", stderr(&refused));
    let allowed = starling(&import).args(["--allow-incomplete", "--dry-run"]).output().unwrap();
    assert!(allowed.status.success() && stderr(&allowed).contains("may be incomplete"), "{}", stderr(&allowed));
}

#[test]
fn an_empty_target_is_listed_and_pruned_without_a_cluster_but_does_not_verify() {
    let dir = tempfile::tempdir().unwrap();
    let target = dir.path().to_str().unwrap();
    assert_eq!(stdout(&run(&["backup", "list", target, "-o", "json"])), "{\"generations\":[],\"clusters\":[]}\n");
    let pruned = run(&["backup", "prune", target, "--keep", "14d", "-o", "json"]);
    assert_eq!(stdout(&pruned), "{\"dry_run\":false,\"generations\":[],\"versioned\":false}\n");
    let verified = run(&["backup", "verify", target]);
    assert_eq!(verified.status.code(), Some(1));
    assert!(stderr(&verified).contains("holds no backup"), "{}", stderr(&verified));
}

#[test]
fn a_damaged_backup_fails_its_verification() {
    let dir = tempfile::tempdir().unwrap();
    let generation = dir.path().join("20261226T090000Z-1a2b3c4d");
    std::fs::create_dir(&generation).unwrap();
    std::fs::write(generation.join("0000000000-1798275600000-00.json"), "{}").unwrap();
    let verified = run(&["backup", "verify", dir.path().to_str().unwrap()]);
    assert_eq!(verified.status.code(), Some(1));
    assert!(stderr(&verified).contains("its checksum does not match"), "{}", stderr(&verified));
}

#[test]
fn every_command_has_a_manual_page() {
    let dir = tempfile::tempdir().unwrap();
    let pages = dir.path().join("man1");
    let ran = run(&["man", pages.to_str().unwrap()]);
    assert!(ran.status.success(), "{}", stderr(&ran));
    for (page, expected) in
        [("starling.1", "leaderless"), ("starling-put.1", "if\\-absent"), ("starling-node-drain.1", "undo")]
    {
        let text = std::fs::read_to_string(pages.join(page)).unwrap();
        assert!(text.contains(expected), "{page} lacks {expected}");
    }
    assert!(!pages.join("starling-local-relay.1").exists());
}
