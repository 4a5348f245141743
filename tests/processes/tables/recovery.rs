//! Tables that ask for point-in-time recovery.

use serde_json::json;
use starling_tests::{Cluster, PATIENT_NODES, Starling, eventually};

use super::{call, create_table};

#[tokio::test(flavor = "multi_thread")]
async fn doctor_fails_while_a_table_asks_for_recovery_and_has_no_backup() {
    let cluster =
        Cluster::start_with_flags(3, &[&PATIENT_NODES[..], &["--encrypted-and-backed-up", "on"]].concat()).await;
    let (starling, client) = (Starling::of(&cluster), cluster.patient_client().await);
    let recover = async |table: &str, is_on: bool| {
        let specification = json!({ "PointInTimeRecoveryEnabled": is_on });
        let request = json!({ "TableName": table, "PointInTimeRecoverySpecification": specification });
        call(&client, "UpdateContinuousBackups", request).await;
    };
    let until_doctor_names = async |table: Option<&str>| {
        eventually("doctor has the finding that is expected", || async {
            let output = starling.run(&["doctor"]);
            let text = output.text();
            let is_expected = match table {
                Some(table) => output.code != Some(0) && text.contains(&format!("{table} asks for point-in-time")),
                None => !text.contains("point-in-time"),
            };
            if is_expected { Ok(()) } else { Err(text) }
        })
        .await;
    };
    create_table(&client, "orders", &[("id", "S")]).await;
    recover("orders", true).await;
    until_doctor_names(Some("orders")).await;
    starling.json(0, &["backup", "create", starling.home().join("backups").to_str().unwrap()]);
    until_doctor_names(None).await;

    create_table(&client, "users", &[("id", "S")]).await;
    recover("users", true).await;
    until_doctor_names(Some("users")).await;
    recover("users", false).await;
    until_doctor_names(None).await;
}
