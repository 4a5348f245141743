//! Former names and frozen views behave like today's types, and have the same encoding.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use std::collections::BTreeSet;

use starling_core::access::{Access, Grant, Permission};
use starling_core::codec::encode;
use starling_core::ids::{DirectoryId, NodeId, Run};
use starling_core::ring::{LogDecree, LogEntry};
use starling_core::settings::{Changes, SettingError, Settings};

use crate::support::NOW;
use crate::support::rings::{ring_of, successor};

#[test]
fn runs_compare_under_both_names() {
    let run = |nonce| Run { directory: DirectoryId(1), counter: 3, nonce };
    assert!(run(7).has_forked_from(&run(8)));
    for known in [run(7), run(8)] {
        assert_eq!(run(7).is_of_another_line(&known), run(7).has_forked_from(&known));
    }
}

#[test]
fn the_view_of_a_log_entry_has_the_same_bytes_and_checksum() {
    let ring = ring_of([1, 2, 3]);
    let (layout, dead) = (successor(&ring, [1, 2]), BTreeSet::from([NodeId(3)]));
    let decrees = [
        LogDecree::Switch(layout.version()),
        LogDecree::End(layout.version()),
        LogDecree::Begin { layout: layout.clone(), dead: dead.clone() },
        LogDecree::Force { layout, dead },
        LogDecree::Register { node: NodeId(2), directory: DirectoryId(9) },
        LogDecree::Emptied(NodeId(3)),
    ];
    for entry in decrees.map(|decree| ring.entry(decree)) {
        let view = entry.clone().view().unwrap();
        assert_eq!((encode(&view), view.checksum()), (encode(&entry), entry.checksum()));
        assert_eq!(LogEntry::from(view), entry);
    }
}

#[test]
fn a_grant_has_the_text_and_the_bytes_of_its_permission() {
    for text in ["read:a", "write:b-*", "list:*", "settings:c", "metrics", "operate", "admin"] {
        let (grant, permission): (Grant, Permission) = (text.parse().unwrap(), text.parse().unwrap());
        assert_eq!((grant.to_string(), encode(&grant)), (text.to_owned(), encode(&permission)));
        assert!(Grant::Admin.includes(&grant));
        assert_eq!(Permission::from(grant), permission);
    }
    assert!(!Grant::Metrics.includes(&Grant::Operate));
    let accounts = Access::default().accounts();
    assert_eq!(encode(&accounts), encode(&accounts.view()));
}

#[test]
fn settings_change_alike_through_both_methods() {
    let bucket = "carts".parse().unwrap();
    for (name, text) in [("r", "one"), ("r", "many"), ("colour", "red")] {
        let changes = Changes::from([(name.to_owned(), Some(text.to_owned()))]);
        let (mut changed, mut applied) = (Settings::default(), Settings::default());
        let outcome = changed.change(&bucket, &changes, NOW, DirectoryId(1)).map_err(SettingError::Basic);
        assert_eq!(applied.apply(&bucket, &changes, NOW, DirectoryId(1)), outcome);
        assert_eq!(applied, changed);
    }
}

#[test]
fn a_condition_takes_the_arguments_of_the_releases() {
    use starling_core::condition::{Asked, Condition};
    use starling_core::object::{Object, Passing, Seen, SiblingMode, Value};
    use starling_core::wall::WallTime;

    let (object, seen, now) = (Object::default(), Seen::default(), WallTime(5));
    let asked = Asked { request: starling_core::ids::RequestId(1), value_hash: Value::Tombstone.hash() };
    assert_eq!(Condition::Absent.check(&object, &seen, SiblingMode::Keep, now), Ok(()));
    let second_check = Condition::Absent.before_write(asked, &object, &seen, SiblingMode::Keep, now);
    assert_eq!(second_check, Ok(Some(Condition::Absent)));
    assert!(object.present(SiblingMode::Keep, now).is_empty() && !object.is_deleted(SiblingMode::Keep, now));
    assert_eq!(object.passing(), None::<Passing>);
}
