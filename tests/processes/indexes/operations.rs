//! What an operator sees of indexes: `doctor`, the metrics, and `node verify`.

use starling_tests::{Cluster, Starling, eventually, level};

use super::{fill, numbers};

const STUCK: &str = r#"starling_problem{impact="warning",problem="index_build_stuck"}"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_build_on_a_full_disk_is_reported_and_passes_verification_once_there_is_room() {
    let mut cluster = Cluster::start(3).await;
    let shirts = cluster.patient_client().await.bucket("shirts").unwrap();
    fill(&shirts, 0..10, "red", "all").await;
    restart_n3(&mut cluster, &["--disk-reserve", "1000TiB"]).await;
    shirts.create_index("by-colour", ["colour"]).await.unwrap();

    wait_for_metrics(&cluster, &[(STUCK, 1.0), ("starling_index_builds ", 1.0), ("starling_indexes ", 1.0)]).await;
    let doctor = Starling::of(&cluster).json(1, &["doctor"]).to_string();
    assert!(
        doctor.contains("n3: it cannot build the index `by-colour` of shirts, because the disk is full"),
        "{doctor}"
    );
    assert!(doctor.contains("indexes are being built: 1 on n3"), "{doctor}");
    assert_eq!(verified_entries(&cluster), 0, "an unfinished index is not checked");

    restart_n3(&mut cluster, &[]).await;
    shirts.put("plain", "no JSON").pw(level("all")).await.unwrap();
    let built = [(STUCK, 0.0), ("starling_index_builds ", 0.0), ("starling_index_left_out_total ", 1.0)];
    wait_for_metrics(&cluster, &built).await;
    assert_eq!(verified_entries(&cluster), 11);

    assert_eq!(numbers(shirts.query("by-colour").equal("red")).await, Vec::from_iter(0..10));
    cluster.http(3).get("/v1/indexes?bucket=shirts").await.expect(200);
    cluster.http(3).get("/v1/query?bucket=shirts&index=by-colour").await.expect(200);
    let metrics = cluster.http(3).get("/metrics").await.text();
    for part in [r#"verb="query""#, r#"verb="indexes""#, "starling_query_candidates_rejected_total 0"] {
        assert!(metrics.contains(part), "the metrics lack {part}");
    }
}

async fn restart_n3(cluster: &mut Cluster, flags: &[&str]) {
    cluster.stop(3);
    cluster.set_flags(flags);
    cluster.restart(3).await;
    wait_for_metrics(cluster, &[("starling_ready ", 1.0)]).await;
}

async fn wait_for_metrics(cluster: &Cluster, expected: &[(&str, f64)]) {
    for &(series, wanted) in expected {
        eventually("the metric of n3 has its value", || async move {
            let value = cluster.http(3).metric(series).await;
            if value == wanted { Ok(()) } else { Err(format!("{series} is {value}, and not {wanted}")) }
        })
        .await;
    }
}

/// The entries that `node verify` checks on n3. Fails if it finds a flaw.
fn verified_entries(cluster: &Cluster) -> u64 {
    Starling::of(cluster).json(0, &["node", "verify", "n3"])["nodes"][0]["index_entries"].as_u64().unwrap()
}
