//! Backups of a secure cluster.

use serde_json::json;
use starling_core::secret::Secret;
use starling_proto::access::AccessCommand;
use starling_proto::control::call;
use starling_tests::{Cluster, Starling, eventually, list, text};

use super::secret_file;
use crate::security::WITHIN;

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_user_returns_with_its_password_and_role_only_if_the_restore_names_both() {
    let cluster = Cluster::start_secure(1).await;
    let root = Starling::of(&cluster);
    let password = secret_file(&root, "password", "correct horse\n");
    let target = root.home().join("backup");
    std::fs::create_dir(&target).unwrap();
    let target = target.to_str().unwrap();
    root.json(0, &["put", "carts", "bob", "apples"]);
    root.json(0, &["role", "set", "carts", "read:carts"]);
    root.json(0, &["user", "add", "alice", "--role", "carts", "--new-password-file", &password]);
    let with_users = root.json(0, &["backup", "create", target]);
    let limited = root.run(&["backup", "create", target, "--user", "alice", "--password-file", &password]);
    assert!(limited.code != Some(0) && limited.stderr.contains("--bucket"), "{}", limited.stderr);
    let doctor = root.run(&["doctor"]).text();
    assert!(doctor.contains("ok: backups: the last backup of 1 bucket is at most "), "{doctor}");
    root.json(0, &["user", "remove", "alice"]);
    root.json(0, &["role", "remove", "carts"]);

    let notes = root.json(0, &["restore", target, "-y"])["notes"].to_string();
    assert!(notes.contains("`--users`"), "{notes}");
    let control = cluster.control(1).await.unwrap();
    let (roles, password_hash) = ([].into(), Some(Secret::new("$argon2id$v=19$m=4000000,t=2,p=1$hush")));
    let costly = AccessCommand::RestoreUser { user: "alice".parse().unwrap(), roles, password_hash, replaces: true };
    let refused = control.ask_access(call::change_access(costly), WITHIN).await.unwrap_err().to_string();
    assert!(refused.contains("password hash") && !refused.contains("hush"), "{refused}");
    assert_eq!(user_names(&root), ["root"]);

    root.json(0, &["backup", "create", target, "--bucket", "carts"]);
    let notes = root.json(0, &["restore", target, "--users", "-y"])["notes"].to_string();
    assert!(notes.contains(&format!("older point of {}", text(&with_users["closed"]))), "{notes}");
    assert!(notes.contains("`--revive-user alice`"), "{notes}");
    assert_eq!(user_names(&root), ["root"]);
    root.json(0, &["restore", target, "--users", "--revive-user", "alice", "--revive-role", "carts"]);
    let alice = json!({"user": "alice", "method": "password", "roles": ["carts"], "grants": ["read:carts"]});
    assert_eq!(root.json(0, &["whoami", "--user", "alice", "--password-file", &password]), alice);

    let audit = eventually("the audit log has the restored user", || async {
        let audit = json!(cluster.audit_lines(1)).to_string();
        if audit.contains("restore user alice with the roles carts and a password") { Ok(audit) } else { Err(audit) }
    })
    .await;
    assert!(audit.contains("read the password hashes") && !audit.contains("$argon2"), "{audit}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_fails_at_its_end_if_the_cluster_refuses_a_role() {
    let cluster = Cluster::start_secure(1).await;
    let root = Starling::of(&cluster);
    let target = root.home().join("backup").display().to_string();
    root.json(0, &["role", "set", "carts", "read:carts"]);
    root.json(0, &["backup", "create", &target]);
    root.json(0, &["role", "remove", "carts"]);
    let control = cluster.control(1).await.unwrap();
    for number in 0..starling_core::access::MAX_ROLES {
        let role = AccessCommand::SetRole { role: format!("role{number}").parse().unwrap(), grants: [].into() };
        control.ask_access(call::change_access(role), WITHIN).await.unwrap();
    }
    let restored = root.run(&["restore", &target, "--users", "--revive-role", "carts"]);
    assert!(restored.code == Some(1) && restored.stderr.contains("but not role carts"), "{}", restored.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_gets_no_user_that_a_later_point_lacks_or_that_it_has_removed() {
    let (old_cluster, new_cluster) = tokio::join!(Cluster::start_secure(1), Cluster::start_secure(1));
    let [old, new] = [&old_cluster, &new_cluster].map(Starling::of);
    let target = old.home().join("backup").display().to_string();
    for user in ["alice", "bob", "carol"] {
        old.json(0, &["user", "add", user, "--role", "reader"]);
    }
    let point = old.json(0, &["backup", "create", &target]);
    old.json(0, &["user", "remove", "alice"]);
    old.json(0, &["backup", "create", &target]);
    let restore = ["restore", &target, "--users", "--at", text(&point["closed"])];

    new.json(0, &restore);
    assert_eq!(user_names(&new), ["root", "bob", "carol"]);
    new.json(0, &["user", "remove", "bob"]);
    new.json(0, &[&restore[..], &["--replace", "-y"]].concat());
    assert_eq!(user_names(&new), ["root", "carol"]);
    new.json(0, &[&restore[..], &["--revive-user", "alice"]].concat());
    assert_eq!(user_names(&new), ["root", "alice", "carol"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_role_returns_to_its_users_only_if_the_restore_names_the_role() {
    let (old_cluster, new_cluster) = tokio::join!(Cluster::start_secure(1), Cluster::start_secure(1));
    let [old, new] = [&old_cluster, &new_cluster].map(Starling::of);
    let password = secret_file(&old, "password", "correct horse\n");
    let target = old.home().join("backup").display().to_string();
    let whoami = ["whoami", "--user", "alice", "--password-file", &password];
    old.json(0, &["role", "set", "carts", "read:carts"]);
    old.json(0, &["role", "set", "stock", "read:stock"]);
    old.json(0, &["user", "add", "alice", "--role", "carts", "--role", "stock", "--new-password-file", &password]);
    let point = old.json(0, &["backup", "create", &target]);
    old.json(0, &["role", "remove", "carts"]);
    let restore = ["restore", &target, "--users", "--replace", "-y", "--at", text(&point["closed"])];

    let notes = old.json(0, &restore)["notes"].to_string();
    assert!(notes.contains("`--revive-role carts`"), "{notes}");
    assert_eq!(old.json(0, &whoami)["grants"], json!(["read:stock"]));

    // A new cluster learns of the removal from a later point.
    old.json(0, &["backup", "create", &target]);
    new.json(0, &restore);
    assert_eq!(new.json(0, &whoami)["grants"], json!(["read:stock"]));

    old.json(0, &[&restore[..], &["--revive-role", "carts"]].concat());
    assert_eq!(old.json(0, &whoami)["roles"], json!(["carts", "stock"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_by_a_user_who_may_not_read_the_names_restores_into_another_cluster_only_on_request() {
    let (old_cluster, new_cluster) = tokio::join!(Cluster::start_secure(1), Cluster::start_secure(1));
    let [old, new] = [&old_cluster, &new_cluster].map(Starling::of);
    let password = secret_file(&old, "password", "correct horse\n");
    old.json(0, &["role", "set", "backup", "read:stock", "list:stock", "settings:stock"]);
    old.json(0, &["user", "add", "alice", "--role", "backup", "--new-password-file", &password]);
    let target = old.home().join("backup").display().to_string();
    let create = ["backup", "create", &target, "--bucket", "stock", "--user", "alice", "--password-file", &password];
    let delivery = |name| ["transact", "--name", name, "--add", "stock", "figs", "5"];
    old.json(0, &delivery("monday"));

    let created = old.run(&create);
    assert!(created.code == Some(0) && created.stderr.contains("lacks the names"), "{}", created.stderr);
    old.json(0, &["restore", &target]);
    assert!(text(&new.error(1, &["restore", &target])["message"]).contains("`--allow-missing-names`"));
    assert_eq!(new.json(0, &["restore", &target, "--dry-run", "--allow-missing-names"])["created"], 1);

    // Without `settings` on `$transactions`, each cut scans the names.
    old.json(0, &["role", "set", "backup", "read:*", "list:*", "settings:stock"]);
    old.json(0, &create);
    new.json(0, &["restore", &target, "--dry-run"]);
    old.json(0, &delivery("tuesday"));
    old.json(0, &create);
    new.json(0, &["restore", &target]);
    for name in ["monday", "tuesday"] {
        assert!(text(&new.error(4, &delivery(name))["message"]).contains("before a restore"));
    }

    // A point that could not read the names must not claim to have them because its parent has them.
    old.json(0, &["role", "set", "backup", "read:stock", "list:stock", "settings:stock"]);
    old.json(0, &delivery("wednesday"));
    old.json(0, &create);
    let refused = new.error(1, &["restore", &target, "--replace", "-y"]);
    assert!(text(&refused["message"]).contains("`--allow-missing-names`"), "{refused}");
}

fn user_names(starling: &Starling) -> Vec<String> {
    list(&starling.json(0, &["user", "list"])["users"]).iter().map(|user| text(&user["name"]).to_owned()).collect()
}
