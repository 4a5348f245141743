//! What holds after any history of changes and merges among three nodes with arbitrary clocks.

use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use starling_core::access::{Access, AccessChange, Need, TokenId};
use starling_core::codec;
use starling_core::wall::WallTime;

use super::{
    DAY, NOW, add_token, add_user, after, grant, merged, name, revoke, set, set_password, set_role, shop, try_at,
};
use crate::support::cases;

const USERS: &[&str] = &["alice", "bob"];
const ROLES: &[&str] = &["shop", "audit"];
const ANY_ROLES: &[&str] = &["shop", "audit", "reader", "admin"];
const GRANTS: &[&str] = &[
    "read:*",
    "read:shop-*",
    "read:shop-eu",
    "read:shop-eu*",
    "write:shop-*",
    "write:carts",
    "metrics",
    "operate",
    "admin",
];

#[derive(Debug, Clone)]
enum Step {
    Change(AccessChange),
    /// The token's id is the number of the step, so that no id repeats.
    AddToken {
        user: &'static str,
        expires: WallTime,
    },
    RevokeLatestToken,
    Learn {
        from: usize,
    },
}

fn time() -> impl Strategy<Value = WallTime> {
    (0..10u64).prop_map(|days| WallTime(NOW.0 + days * DAY))
}

fn change() -> impl Strategy<Value = AccessChange> {
    let user_and_roles = || (select(USERS), subsequence(ANY_ROLES, 0..3));
    prop_oneof![
        2 => user_and_roles().prop_map(|(user, roles)| add_user(user, &roles)),
        2 => user_and_roles().prop_map(|(user, roles)| grant(user, &roles)),
        2 => user_and_roles().prop_map(|(user, roles)| revoke(user, &roles)),
        2 => (select(USERS), "[xy]").prop_map(|(user, hash)| set_password(user, &hash)),
        3 => (select(ROLES), grants()).prop_map(|(role, grants)| set_role(role, &grants)),
        1 => select(USERS).prop_map(|user| AccessChange::RemoveUser(name(user))),
        1 => select(ROLES).prop_map(|role| AccessChange::RemoveRole(name(role))),
    ]
}

fn grants() -> impl Strategy<Value = Vec<&'static str>> {
    subsequence(GRANTS, 0..4)
}

/// The three final states, and every state before them.
fn history() -> impl Strategy<Value = ([Access; 3], Vec<Access>)> {
    let step = prop_oneof![
        6 => change().prop_map(Step::Change),
        3 => (select(USERS), time()).prop_map(|(user, expires)| Step::AddToken { user, expires }),
        1 => Just(Step::RevokeLatestToken),
        3 => (0..3usize).prop_map(|from| Step::Learn { from }),
    ];
    prop::collection::vec((0..3usize, step, time()), 0..50).prop_map(|steps| {
        let (mut nodes, mut earlier) = ([shop(), Access::default(), Access::default()], Vec::new());
        nodes[1] = nodes[0].clone();
        for (number, (node, step, now)) in (2..).zip(steps) {
            let before = nodes[node].clone();
            let outcome = match step {
                Step::Change(change) => try_at(&mut nodes[node], change, now),
                Step::AddToken { user, expires } => try_at(&mut nodes[node], add_token(number, user, expires), now),
                Step::RevokeLatestToken => {
                    let latest = before.accounts().tokens.last().map_or(TokenId(0), |token| token.id);
                    try_at(&mut nodes[node], AccessChange::RevokeToken(latest), now)
                }
                Step::Learn { from } => {
                    nodes[node] = merged(&before, &nodes[from]);
                    Ok(())
                }
            };
            assert!(outcome.is_ok() || nodes[node] == before, "a rejected change changes nothing");
            earlier.push(before);
        }
        (nodes, earlier)
    })
}

fn needs() -> Vec<Need> {
    let buckets = ["carts", "shop-", "shop-eu", "shop-eu2", "shop-us"];
    let of_buckets = buckets.into_iter().flat_map(|bucket| [Need::Read(name(bucket)), Need::Write(name(bucket))]);
    of_buckets.chain([Need::Metrics, Need::Operate, Need::Admin]).collect()
}

fn all_of([a, b, c]: &[Access; 3]) -> Access {
    merged(&merged(a, b), c)
}

proptest! {
    #![proptest_config(cases(300))]

    #[test]
    fn the_merge_is_commutative_associative_and_idempotent(([a, b, c], _) in history()) {
        prop_assert_eq!(merged(&a, &b), merged(&b, &a));
        prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
        prop_assert_eq!(merged(&a, &a), a);
    }

    /// Later changes include removals: no removed user, role or token comes back.
    #[test]
    fn no_earlier_state_undoes_a_later_change((nodes, earlier) in history(), change in change(), now in time()) {
        let mut latest = all_of(&nodes);
        drop(try_at(&mut latest, change, now));
        for old in earlier.iter().chain(&nodes) {
            prop_assert_eq!(&merged(old, &latest), &latest);
        }
    }

    #[test]
    fn a_role_that_is_set_concurrently_allows_what_both_changes_allow(
        (nodes, _) in history(), one in grants(), other in grants(), earlier in prop::collection::vec(grants(), 0..3),
    ) {
        let common = all_of(&nodes);
        let one = after(&common, earlier.iter().chain([&one]).map(|grants| set_role("shop", grants)));
        let other = after(&common, [set_role("shop", &other)]);
        let [one, other, both] = [&one, &other, &merged(&one, &other)].map(|side| side.rights_of_roles(&set(&["shop"])));
        for need in needs() {
            prop_assert_eq!(both.allows(&need), one.allows(&need) && other.allows(&need), "{}", need);
        }
    }

    #[test]
    fn a_user_that_is_changed_concurrently_keeps_the_roles_that_both_changes_leave(
        granted in subsequence(&ANY_ROLES[2..], 0..=2), revoked in subsequence(&["shop", "reader"][..], 0..=2),
    ) {
        let common = after(&shop(), [grant("alice", &["reader"])]);
        let (one, other) = (after(&common, [grant("alice", &granted)]), after(&common, [revoke("alice", &revoked)]));
        let alice = name("alice");
        prop_assert_eq!(merged(&one, &other).roles_of(&alice), &one.roles_of(&alice) & &other.roles_of(&alice));
    }

    #[test]
    fn a_state_survives_json_and_bincode((nodes, _) in history()) {
        let all = all_of(&nodes);
        prop_assert_eq!(&serde_json::from_str::<Access>(&serde_json::to_string(&all).unwrap()).unwrap(), &all);
        prop_assert_eq!(codec::decode::<Access>(&codec::encode(&all), 1 << 20, "users").unwrap(), all);
    }
}
