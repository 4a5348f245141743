//! Tables that ask for encryption or point-in-time recovery. Like `starling local`, the harness allows both.

use serde_json::json;
use starling_tests::{Cluster, PATIENT_NODES, Process, Starling, eventually};

use super::{call, create_table, put_item};

#[tokio::test(flavor = "multi_thread")]
async fn doctor_fails_while_a_table_asks_for_recovery_and_has_no_continuous_backup() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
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
    let target = starling.home().join("backups").display().to_string();
    let follower = Process(starling.command(&["backup", "create", &target, "--follow"]).spawn().unwrap());
    until_doctor_names(None).await;
    drop(follower);

    create_table(&client, "users", &[("id", "S")]).await;
    starling.json(0, &["backup", "create", &target]);
    recover("users", true).await;
    until_doctor_names(Some("users")).await;
    recover("users", false).await;
    until_doctor_names(None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_turns_on_encryption_and_recovery_where_the_nodes_allow_them() {
    let allowing = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let (starling, client) = (Starling::of(&allowing), allowing.patient_client().await);
    create_table(&client, "orders", &[("id", "S")]).await;
    put_item(&client, "orders", json!({ "id": { "S": "a" } })).await;
    let encryption = json!({ "Enabled": true, "KMSMasterKeyId": "k" });
    call(&client, "UpdateTable", json!({ "TableName": "orders", "SSESpecification": encryption })).await;
    let recovery = json!({ "PointInTimeRecoveryEnabled": true, "RecoveryPeriodInDays": 7 });
    let request = json!({ "TableName": "orders", "PointInTimeRecoverySpecification": recovery });
    call(&client, "UpdateContinuousBackups", request).await;
    let target = starling.home().join("backups").display().to_string();
    starling.json(0, &["backup", "create", &target]);

    let refusing =
        Cluster::start_with_flags(1, &[&PATIENT_NODES[..], &["--encrypted-and-backed-up", "off"]].concat()).await;
    for (cluster, expected) in [(&allowing, json!(["k", 7])), (&refusing, json!([null, null]))] {
        let report = Starling::of(cluster).json(0, &["restore", &target, "--bucket", "orders", "--into", "copy"]);
        assert!(report["created"] == 1 && report.to_string().contains("encrypted_and_backed_up"), "{report}");
        let client = cluster.patient_client().await;
        let table = call(&client, "DescribeTable", json!({ "TableName": "copy" })).await;
        let backups = call(&client, "DescribeContinuousBackups", json!({ "TableName": "copy" })).await;
        let days = &backups["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"]["RecoveryPeriodInDays"];
        assert_eq!(json!([table["Table"]["SSEDescription"]["KMSMasterKeyArn"], days]), expected);
    }
}
