//! How concurrent changes are merged.

use starling_core::access::AccessChange::{RemoveRole, RemoveUser, RevokeToken};
use starling_core::access::{Access, MAX_HISTORY, TokenId};
use starling_core::codec;
use starling_core::secret::Secret;
use starling_core::wall::WallTime;

use super::{
    DAY, NOW, add_token, add_user, after, grant, merged, name, revoke, set, set_password, set_role, shop, try_at,
};

fn password(access: &Access) -> Option<&str> {
    access.password_hash(&name("alice")).map(Secret::expose)
}

#[test]
fn of_two_concurrent_passwords_neither_works_until_it_is_set_again() {
    let common = shop();
    let (one, other) =
        (after(&common, [set_password("alice", "one")]), after(&common, [set_password("alice", "other")]));
    let both = merged(&one, &other);
    assert_eq!(password(&both), None);
    assert_eq!(password(&merged(&after(&both, [set_password("alice", "new")]), &both)), Some("new"));
}

#[test]
fn concurrent_changes_of_the_password_and_of_the_roles_both_count() {
    let common = shop();
    let both = merged(&after(&common, [set_password("alice", "new")]), &after(&common, [grant("alice", &["reader"])]));
    assert_eq!((password(&both), both.roles_of(&name("alice"))), (Some("new"), set(&["reader", "shop"])));
}

#[test]
fn a_revocation_beats_a_concurrent_grant_that_it_has_not_seen() {
    let common = shop();
    let both = merged(&after(&common, [grant("alice", &["admin"])]), &after(&common, [revoke("alice", &["admin"])]));
    assert_eq!(both.roles_of(&name("alice")), set(&["shop"]));
}

#[test]
fn a_removal_beats_any_number_of_concurrent_changes() {
    let common = shop();
    let changes = (0..2 * MAX_HISTORY).flat_map(|_| [grant("alice", &["admin"]), set_role("shop", &["admin"])]);
    let changed = after(&common, changes.chain([add_token(2, "alice", NOW)]));
    let both = merged(&changed, &after(&common, [RemoveUser(name("alice")), RemoveRole(name("shop"))]));
    assert!(both.was_removed(&name("alice")));
    assert_eq!(both.accounts(), Access::default().accounts());
}

#[test]
fn a_user_that_is_added_again_inherits_nothing() {
    let common = shop();
    let unaware = after(&common, [add_token(2, "alice", NOW), grant("alice", &["admin"])]);
    let both = merged(&after(&common, [RemoveUser(name("alice")), add_user("alice", &["reader"])]), &unaware);
    assert_eq!((both.roles_of(&name("alice")), password(&both)), (set(&["reader"]), None));
    assert_eq!((both.token(TokenId(1)), both.token(TokenId(2))), (None, None));
    assert!(!both.was_removed(&name("alice")));
    assert_ne!(both.incarnation_of(&name("alice")), common.incarnation_of(&name("alice")));
}

#[test]
fn a_role_that_is_added_again_has_no_users() {
    let common = shop();
    let renewed = after(&common, [RemoveRole(name("shop")), set_role("shop", &["admin"])]);
    let both = merged(&renewed, &after(&common, [add_user("bob", &["shop"])]));
    assert!(both.roles_of(&name("alice")).is_empty() && both.roles_of(&name("bob")).is_empty());
}

#[test]
fn a_revoked_token_stays_revoked() {
    let common = shop();
    assert!(common.token(TokenId(1)).is_some());
    assert_eq!(merged(&common, &after(&common, [RevokeToken(TokenId(1))])).token(TokenId(1)), None);
}

#[test]
fn a_concurrent_change_counts_until_it_is_further_behind_than_the_history() {
    let common = shop();
    let narrow = after(&common, [revoke("alice", &["shop"])]);
    let busy = after(&common, (0..MAX_HISTORY).map(|_| grant("alice", &["shop"])));
    assert!(merged(&busy, &narrow).roles_of(&name("alice")).is_empty());
    let busier = after(&busy, [grant("alice", &["shop"])]);
    assert_eq!(merged(&busier, &narrow), busier);
    assert_eq!(merged(&common, &busier), busier);
}

#[test]
fn daily_changes_and_tokens_do_not_pile_up_although_a_peer_still_has_them() {
    let mut access = shop();
    for day in 2..1000 {
        let (peer, now) = (access.clone(), WallTime(NOW.0 + day * DAY));
        try_at(&mut access, add_token(day, "alice", now), now).unwrap();
        try_at(&mut access, set_password("alice", "hash"), now).unwrap();
        access.merge(&peer);
    }
    assert_eq!(access.accounts().tokens.len(), 2, "today's, and the one that expired yesterday");
    assert!(codec::encode(&access).len() < 2000);
}

#[test]
fn a_clock_that_was_far_ahead_does_no_harm_to_later_tokens() {
    let mut ahead = after(&shop(), [add_token(2, "alice", WallTime(NOW.0 + 365 * DAY))]);
    try_at(&mut ahead, add_user("bob", &[]), WallTime(u64::MAX)).unwrap();
    assert_eq!(ahead.token(TokenId(2)), None);
    let later = after(&ahead, [add_token(3, "alice", WallTime(NOW.0 + DAY))]);
    assert!(merged(&later, &ahead).token(TokenId(3)).is_some());
}
