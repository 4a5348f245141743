//! Logins, and the commands for users, roles, tokens and keys.

use std::fs;

use serde_json::{Value, json};
use starling_tests::{Cluster, Starling, eventually, list, text};

use super::{mode, secret_file};

/// Repeats a command until it exits with `code`, because an earlier change takes a moment to reach all nodes.
async fn until_code(starling: &Starling, code: i32, args: &[&str]) -> String {
    eventually(&format!("{args:?} ends with {code}"), || async {
        let ran = starling.run(args);
        if ran.code == Some(code) { Ok(ran.stderr) } else { Err(ran.stderr) }
    })
    .await
}

fn names(report: &Value, what: &str) -> Vec<String> {
    list(&report[what]).iter().map(|each| text(&each["name"]).to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_has_the_rights_of_its_roles_until_they_are_revoked() {
    let cluster = Cluster::start_secure(3).await;
    let root = Starling::of(&cluster);
    let password = secret_file(&root, "password", "correct horse\n");
    let alice = |args: &[&'static str]| [args, &["--user", "alice", "--password-file", password.as_str()]].concat();
    root.json(0, &["put", "carts", "bob", "apples"]);
    root.json(0, &["role", "set", "carts", "read:carts"]);
    root.json(0, &["user", "add", "alice", "--role", "carts", "--new-password-file", &password]);
    until_code(&root, 0, &alice(&["get", "carts", "bob"])).await;
    let whoami = json!({"user": "alice", "method": "password", "roles": ["carts"], "grants": ["read:carts"]});
    assert_eq!(root.json(0, &alice(&["whoami"])), whoami);

    root.json(0, &alice(&["bucket", "show", "carts"]));
    root.error(7, &alice(&["bucket", "show", "salaries"]));

    let put = alice(&["put", "carts", "bob", "pears"]);
    let denied = root.error(7, &put);
    assert_eq!(
        (text(&denied["kind"]), text(&denied["message"])),
        ("denied", "permission denied: alice may not write `carts`")
    );
    root.json(0, &["user", "grant", "alice", "writer"]);
    until_code(&root, 0, &put).await;
    root.json(0, &["user", "revoke", "alice", "writer"]);
    until_code(&root, 7, &put).await;
    let removed = root.run(&["role", "remove", "carts"]);
    assert!(removed.text().contains("took it from alice"), "{}{}", removed.text(), removed.stderr);
    until_code(&root, 7, &alice(&["get", "carts", "bob"])).await;
    assert_eq!(names(&root.json(0, &["role", "list"]), "roles").len(), 4);

    let new = secret_file(&root, "new", "battery staple");
    root.json(0, &["user", "password", "alice", "--new-password-file", &new]);
    let refused = until_code(&root, 7, &alice(&["whoami"])).await;
    assert!(refused.contains("as alice, by the password in") && !refused.contains("horse"), "{refused}");
    until_code(&root, 0, &["whoami", "--user", "alice", "--password-file", &new]).await;
    assert!(text(&root.error(2, &["whoami", "--user", "alice"])["hint"]).contains("--password-file"));
    root.json(0, &["user", "remove", "alice"]);
    assert_eq!(names(&root.json(0, &["user", "list"]), "users"), ["root"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_certificate_of_a_removed_user_works_again_only_if_the_name_is_reused_on_purpose() {
    let cluster = Cluster::start_secure(1).await;
    let root = Starling::of(&cluster);
    let whoami = ["whoami", "--user", "alice"];
    cluster.add_user("alice", &[], None).await;
    cluster.tls_of("alice");
    root.json(0, &whoami);
    root.json(0, &["user", "remove", "alice"]);

    let refused = root.run(&["user", "add", "alice", "--role", "admin"]);
    assert!(refused.code != Some(0) && refused.stderr.contains("--reuse-name"), "{}", refused.stderr);
    root.error(7, &whoami);

    root.json(0, &["user", "add", "alice", "--reuse-name"]);
    root.json(0, &whoami);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_shown_once_and_works_until_it_is_revoked() {
    let cluster = Cluster::start_secure(3).await;
    let root = Starling::of(&cluster);
    cluster.add_user("shop", &["read:bench", "write:bench", "metrics"], None).await;
    let shown = root.run(&["token", "create", "shop", "--lifetime", "1h", "--label", "till"]);
    let secret = shown.text().trim().to_owned();
    assert!(secret.starts_with("stl_") && !shown.stderr.contains(&secret), "{}", shown.stderr);
    let file = secret_file(&root, "token", &shown.text());
    until_code(&root, 0, &["whoami", "--token-file", &file]).await;
    for version in ["1.1", "2"] {
        let small = ["--keys", "16", "--warm-up", "0s", "--duration", "1s"];
        let bench = root.json(0, &[&["bench", "--token-file", &file, "--http", version], &small[..]].concat());
        assert!(list(&bench["errors"]).iter().all(|error| error["kind"] != "denied"), "{bench}");
    }

    let tokens = root.json(0, &["token", "list"]);
    assert!(tokens["tokens"][0]["label"] == "till" && !tokens.to_string().contains(&secret), "{tokens}");
    assert!(!root.error(2, &["token", "revoke", &secret]).to_string().contains(&secret));
    root.json(0, &["token", "revoke", text(&tokens["tokens"][0]["id"])]);
    until_code(&root, 7, &["whoami", "--token-file", &file]).await;

    let save = |user| ["token", "create", user, "--lifetime", "1h", "--file", file.as_str()];
    assert!(text(&root.error(2, &save("shop"))["message"]).ends_with("exists already"));
    fs::remove_file(&file).unwrap();
    // A failed command must leave no empty file behind, because the next command would refuse to overwrite it.
    root.error(1, &save("nobody"));
    assert!(!root.json(0, &save("shop")).to_string().contains("stl_"));
    assert_eq!(mode(&file), 0o600);
    until_code(&root, 0, &["whoami", "--token-file", &file]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn data_commands_need_no_right_on_the_nodes() {
    let cluster = Cluster::start_secure(3).await;
    let root = Starling::of(&cluster);
    let export = root.home().join("carts.jsonl").to_str().unwrap().to_owned();
    root.json(0, &["put", "carts", "bob", "apples", "--w", "all"]);
    for (user, grants) in [("alice", &["read:carts"][..]), ("bob", &["read", "write", "list", "settings"])] {
        cluster.add_user(user, grants, None).await;
        root.json(0, &["certs", "client", user]);
    }
    let run = |user: &str, code: i32, line: &str| {
        let args: Vec<&str> = line.split(' ').map(|word| if word == "FILE" { export.as_str() } else { word }).collect();
        let ran = root.run(&[&args[..], &["--user", user]].concat());
        assert_eq!(ran.code, Some(code), "{user}: {line}: {}", ran.stderr);
    };
    let reads = ["get carts bob --explain", "get carts bob --replica n1", "locate carts bob", "bucket show carts"];
    reads.into_iter().chain(["buckets", "bucket list", "cluster ring"]).for_each(|line| run("alice", 0, line));
    let refusals = || (1..=3).flat_map(|node| cluster.audit_lines(node)).filter(|line| line["outcome"] == "refused");
    assert_eq!(refusals().find(|line| line["user"] == "alice"), None);
    run("alice", 0, "get carts bob --trace");
    for line in
        ["keys carts", "export carts FILE", "import copies FILE", "bucket set carts --r one", "delete-all copies -y"]
    {
        run("bob", 0, line);
    }
    let others = ["get names bob", "keys carts", "import other FILE", "bucket set carts --r all", "user list"];
    others.into_iter().chain(["cluster status", "doctor"]).for_each(|line| run("alice", 7, line));
    cluster.add_user("carol", &["metrics"], None).await;
    root.json(0, &["certs", "client", "carol"]);
    run("carol", 0, "cluster status");
    ["repair", "node drain n1", "cluster gossip-key rotate"].into_iter().for_each(|line| run("carol", 7, line));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_without_read_continues_and_reports_what_it_cannot_check() {
    let cluster = Cluster::start_secure(1).await;
    let root = Starling::of(&cluster);
    cluster.add_user("alice", &["write:people"], None).await;
    root.json(0, &["certs", "client", "alice"]);
    let file = root.file("people.jsonl", "{\"key\":1}\n{\"key\":2}\n{\"key\":3,\"name\":\"too long for the limit\"}\n");
    let import = ["import", "people", &file, "--user", "alice"];
    root.json(0, &["bucket", "set", "people", "--max-object-size", "20B"]);
    assert_eq!(root.json(1, &import)["stored"], 2);

    root.json(0, &["delete", "people", "1"]);
    root.json(0, &["bucket", "set", "people", "--max-object-size", "default"]);
    let report = root.json(0, &import);
    assert!(report["stored"] == 1 && report["unchecked"] == 2, "{report}");
    assert_eq!(root.json(0, &import[..3])["stored"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_without_tls_is_told_what_it_needs() {
    let cluster = Cluster::start_secure(1).await;
    let stranger = Starling::of(&cluster).without_login();
    for args in [&["get", "carts", "bob"][..], &["cluster", "status"], &["whoami"]] {
        let error = stranger.error(7, args);
        assert!(text(&error["message"]).contains("TLS") && text(&error["hint"]).contains("--certs-dir"), "{error}");
    }
    let config = stranger.file("config.toml", &format!("[login]\ncerts_dir = {:?}", cluster.certs().path()));
    assert_eq!(stranger.json(0, &["whoami", "--config", &config])["user"], "root");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_retires_the_old_gossip_key_and_the_old_context_key_only_on_request() {
    let cluster = Cluster::start_secure(3).await;
    let root = Starling::of(&cluster);
    let accepted = |args: &[&str]| root.json(0, &[&["cluster"], args].concat())["accepted"].clone();
    assert_eq!(accepted(&["gossip-key", "rotate"]), json!([2]));
    assert_eq!(accepted(&["context-key", "rotate"]), json!([1, 2]));
    assert_eq!(accepted(&["context-key", "rotate", "--retire-old"]), json!([3]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seed_without_tls_does_not_hold_up_the_administration_of_users() {
    let (open, secure) = tokio::join!(Cluster::start(1), Cluster::start_secure(1));
    let root = Starling::of(&secure);
    for command in [&["whoami"][..], &["user", "list"], &["bucket", "show", "carts"]] {
        root.json(0, &[command, &["--node", open.address(1), "--node", secure.address(1)]].concat());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_that_is_given_in_place_of_its_file_is_not_repeated() {
    let cluster = Cluster::start_secure(1).await;
    let refused = Starling::of(&cluster).error(2, &["whoami", "--token-file", "stl_1_hush"]).to_string();
    assert!(refused.contains("the file of --token-file") && !refused.contains("hush"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_command_leaves_no_file_behind() {
    let cluster = Cluster::start_secure(1).await;
    let (root, directory) = (Starling::of(&cluster), tempfile::tempdir().unwrap());
    root.json(0, &["put", "carts", "bob", "apples"]);
    cluster.add_user("alice", &["list:carts"], None).await;
    root.json(0, &["certs", "client", "alice"]);
    let file = directory.path().join("result");
    for command in [&["export", "carts"][..], &["export", "names"], &["bench", "--histogram"]] {
        let ran = root.run(&[command, &[file.to_str().unwrap(), "--user", "alice"]].concat());
        assert!(ran.stderr.contains("denied") && !ran.stderr.contains(".partial"), "{command:?}: {}", ran.stderr);
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0, "{command:?}");
    }
}
