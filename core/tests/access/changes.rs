//! Changes on one node: which are rejected, and what is stored and shown.

use starling_core::access::AccessChange::{AddToken, RemoveRole, RemoveUser, RevokeToken};
use starling_core::access::{
    Access, AccessChange, ChangeId, InvalidChange, MAX_GRANTS_OF_ROLE, MAX_REMEMBERED, MAX_ROLES, MAX_ROLES_OF_USER,
    MAX_TOKEN_LABEL_BYTES, MAX_TOKENS, MAX_USERS, TokenId, TokenRecord,
};
use starling_core::wall::WallTime;

use super::{DAY, NOW, add_token, add_user, after, grant, name, revoke, set, set_password, set_role, shop, try_at};

fn refusal(access: &Access, change: AccessChange) -> InvalidChange {
    try_at(&mut access.clone(), change, NOW).unwrap_err()
}

fn numbered(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

fn texts(texts: &[String]) -> Vec<&str> {
    texts.iter().map(String::as_str).collect()
}

#[test]
fn root_and_the_built_in_roles_cannot_be_changed() {
    let of_root = [
        add_user("root", &[]),
        RemoveUser(name("root")),
        set_password("root", "hash"),
        grant("root", &["reader"]),
        revoke("root", &["admin"]),
        add_token(2, "root", NOW),
    ];
    for change in of_root {
        assert_eq!(refusal(&shop(), change), InvalidChange::Root);
    }
    for change in [set_role("reader", &["admin"]), RemoveRole(name("reader"))] {
        assert_eq!(refusal(&shop(), change), InvalidChange::BuiltInRole(name("reader")));
    }
}

#[test]
fn a_change_of_something_unknown_is_not_found() {
    let changes = [
        RemoveUser(name("bob")),
        set_password("bob", "hash"),
        grant("bob", &["shop"]),
        add_token(2, "bob", NOW),
        add_user("bob", &["typo"]),
        grant("alice", &["typo"]),
        revoke("alice", &["typo"]),
        RemoveRole(name("typo")),
        RevokeToken(TokenId(2)),
    ];
    for change in changes {
        assert!(refusal(&shop(), change.clone()).is_not_found(), "{change:?}");
    }
}

#[test]
fn users_and_tokens_are_not_overwritten() {
    assert_eq!(refusal(&shop(), add_user("alice", &[])), InvalidChange::UserExists(name("alice")));
    let revoked = after(&shop(), [RevokeToken(TokenId(1))]);
    assert_eq!(refusal(&revoked, add_token(1, "alice", NOW)), InvalidChange::TokenExists(TokenId(1)));
}

#[test]
fn users_roles_and_grants_are_limited() {
    let (users, roles) = (numbered("u", MAX_USERS), numbered("r", MAX_ROLES));
    let full = after(&Access::default(), users.iter().map(|user| add_user(user, &[])));
    let full = after(&full, roles.iter().map(|role| set_role(role, &[])));
    assert_eq!(refusal(&full, add_user("more", &[])), InvalidChange::TooManyUsers);
    assert_eq!(refusal(&full, set_role("more", &[])), InvalidChange::TooManyRoles);
    let grants = numbered("read:b", MAX_GRANTS_OF_ROLE + 1);
    let full = after(&full, [grant("u0", &texts(&roles[..MAX_ROLES_OF_USER])), set_role("r0", &texts(&grants[1..]))]);
    assert_eq!(refusal(&full, grant("u0", &["reader"])), InvalidChange::TooManyRolesOfUser);
    assert_eq!(refusal(&full, set_role("r0", &texts(&grants))), InvalidChange::TooManyGrants);
}

#[test]
fn removed_names_are_limited_and_can_be_used_again() {
    let entries = numbered("n", MAX_REMEMBERED).into_iter().map(|name| (name, serde_json::json!({"incarnation": 1})));
    let removed = serde_json::Value::Object(entries.collect());
    let state = serde_json::json!({"users": removed, "roles": removed, "tokens": {"issued": {}, "sweeps": {}}});
    let full: Access = serde_json::from_value(state).unwrap();
    assert_eq!(refusal(&full, add_user("more", &[])), InvalidChange::TooManyRemembered);
    assert_eq!(refusal(&full, set_role("more", &[])), InvalidChange::TooManyRemembered);
    assert_eq!(after(&full, [set_role("n1", &[]), add_user("n0", &["n1"])]).roles_of(&name("n0")), set(&["n1"]));
}

#[test]
fn tokens_are_limited_until_some_have_expired() {
    let mut state = serde_json::to_value(shop()).unwrap();
    let token = state["tokens"]["issued"]["1"].take();
    state["tokens"]["issued"] = (1..=MAX_TOKENS).map(|id| (id.to_string(), token.clone())).collect();
    let mut full: Access = serde_json::from_value(state).unwrap();
    let later = WallTime(NOW.0 + 2 * DAY);
    assert_eq!(refusal(&full, add_token(0, "alice", later)), InvalidChange::TooManyTokens);
    try_at(&mut full, add_token(0, "alice", later), later).unwrap();
    assert_eq!(full.accounts().tokens.len(), 1);
}

#[test]
fn the_label_of_a_token_is_one_short_line() {
    for label in ["x".repeat(MAX_TOKEN_LABEL_BYTES + 1), "two\nlines".to_owned()] {
        let token = TokenRecord { user: name("alice"), hash: [0; 32], expires: NOW, label };
        assert_eq!(refusal(&shop(), AddToken { id: TokenId(2), token }), InvalidChange::Label);
    }
}

#[test]
fn accounts_include_root_and_the_built_in_roles() {
    let accounts = shop().accounts();
    let users: Vec<_> = accounts.users.iter().map(|user| (user.name.as_str(), user.has_password)).collect();
    assert_eq!(users, [("root", false), ("alice", true)]);
    let roles: Vec<_> = accounts.roles.iter().map(|role| (role.name.as_str(), role.is_built_in)).collect();
    assert_eq!(roles, [("admin", true), ("operator", true), ("reader", true), ("writer", true), ("shop", false)]);
    assert_eq!((accounts.tokens[0].id, accounts.tokens[0].expires), (TokenId(1), NOW));
}

#[test]
fn debug_shows_no_hash() {
    let token = add_token(1, "alice", NOW);
    let shown = format!("{:?} {token:?} {:?}", shop(), set_password("alice", "first"));
    assert!(!shown.contains("first") && !shown.contains("171, 171"), "{shown}");
}

/// Nodes keep this JSON on disk, so later builds have to read it.
#[test]
fn the_json_is_frozen() {
    let mut access = Access::default();
    let changes =
        [set_role("shop", &["read"]), add_user("al", &["shop"]), set_password("al", "h"), add_token(9, "al", NOW)];
    for (id, change) in (1..).zip(changes) {
        access.apply(change, ChangeId(id), NOW).unwrap();
    }
    let stamp = |depth: u64, change: u64| serde_json::json!({"depth": depth, "change": change});
    let expected = serde_json::json!({
        "users": {"al": {"incarnation": 1, "state": {
            "roles": {"current": [[stamp(1, 2), {"shop": 1}]], "replaced": []},
            "password": {"current": [[stamp(2, 3), "h"]], "replaced": [stamp(1, 2)]},
        }}},
        "roles": {"shop": {"incarnation": 1, "state": {"grants": {"current": [[stamp(1, 1), ["read:*"]]], "replaced": []}}}},
        "tokens": {"sweeps": {}, "issued": {"9": {
            "is_revoked": false, "incarnation": 1, "after_sweep": 0,
            "record": {"user": "al", "hash": vec![171; 32], "expires": NOW.0, "label": ""},
        }}},
    });
    assert_eq!(serde_json::to_value(&access).unwrap(), expected);
}
