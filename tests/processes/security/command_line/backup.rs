//! Backups of a secure cluster.

use serde_json::json;
use starling_core::secret::Secret;
use starling_proto::access::AccessCommand;
use starling_proto::control::call;
use starling_tests::{Cluster, Starling, eventually, list, text};

use super::secret_file;
use crate::security::WITHIN;

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_user_returns_with_its_password_and_role_only_if_the_restore_asks_for_users() {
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
    let users = root.json(0, &["user", "list"]);
    assert_eq!(Vec::from_iter(list(&users["users"]).iter().map(|user| text(&user["name"]))), ["root"]);

    root.json(0, &["backup", "create", target, "--bucket", "carts"]);
    let notes = root.json(0, &["restore", target, "--users", "-y"])["notes"].to_string();
    assert!(notes.contains(&format!("older point of {}", text(&with_users["closed"]))), "{notes}");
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
    let restored = root.run(&["restore", &target, "--users"]);
    assert!(restored.code == Some(1) && restored.stderr.contains("but not role carts"), "{}", restored.stderr);
}
