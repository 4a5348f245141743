//! Who sees the definitions of secondary indexes, and what the audit log says of their changes.

use starling_proto::control::call;
use starling_tests::{Cluster, eventually};

use super::{BUCKETS, client_of, control_of, denial, names};
use crate::security::WITHIN;

#[tokio::test(flavor = "multi_thread")]
async fn a_user_sees_only_the_indexes_of_own_buckets_and_each_change_is_audited_once() {
    let cluster = Cluster::start_secure(1).await;
    cluster.add_user("alice", &["settings:carts"], None).await;
    let (root, alice) = (cluster.patient_client().await, client_of(&cluster, "alice").await);
    let [carts, salaries] = BUCKETS.map(|name| alice.bucket(name).unwrap());
    root.bucket("salaries").unwrap().create_index("by-sum", ["sum"]).await.unwrap();
    for _ in 0..2 {
        carts.create_index("by-owner", ["owner"]).await.unwrap();
    }
    for (user, visible) in [("alice", &BUCKETS[..1]), ("root", &BUCKETS[..])] {
        let indexes = control_of(&cluster, user).await.try_ask(call::index_definitions(), WITHIN).await.unwrap();
        assert_eq!(names(indexes.iter().map(|(bucket, _)| bucket)), visible);
    }
    assert!(carts.drop_index("by-owner").await.unwrap());
    denial(salaries.drop_index("by-sum").await.map_err(|error| error.into_details()));

    let expected = [
        r#""ok": "create index by-owner of bucket carts""#,
        r#""ok": "drop index by-owner of bucket carts""#,
        r#""refused": "change indexes""#,
    ];
    eventually("the audit log has the changes and the refusal", || async {
        let lines = cluster.audit_lines(1).into_iter().filter(|line| line["user"] == "alice");
        let acts = lines.map(|line| format!("{}: {}", line["outcome"], line["action"]));
        let acts: Vec<String> = acts.filter(|act| act.contains("index")).collect();
        if acts == expected { Ok(()) } else { Err(format!("{acts:?}")) }
    })
    .await;
}
