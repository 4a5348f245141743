//! What the nodes measure of their links: lag, clock skew and the progress of a fill.

use std::time::Instant;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_is_the_age_of_the_oldest_unshipped_write() {
    let (eu, mut us) = linked_pair((1, 1)).await;
    us.kill(1);
    let began = Instant::now();
    put_keys(&eu, "carts", 0..1).await;
    wait_for_links(&eu, "the write ages", |link| link.lag >= Duration::from_secs(3)).await;
    put_keys(&eu, "carts", 1..2).await;
    wait_for_links(&eu, "the second write is counted", |link| link.unshipped == 2).await;
    let lag = links(&eu).await[0][0].lag;
    // The lag comes from the wall clock, which may differ slightly.
    assert!((Duration::from_secs(3)..began.elapsed() + Duration::from_secs(1)).contains(&lag), "{lag:?}");

    us.restart(1).await;
    wait_for_links(&eu, "the lag is gone", |link| link.unshipped == 0 && link.lag.is_zero()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn both_regions_report_the_skew_between_their_clocks() {
    let (eu, us) = tokio::join!(region(1, &[]), region(1, &["--chaos"]));
    link_both(&eu, &us).await;
    let _wrong = us.set_clock_ahead(1, Duration::from_secs(60)).await;
    for (cluster, expected) in [(&eu, 60_000), (&us, -60_000)] {
        let is_close = |offset: i64| offset.abs_diff(expected) < 1_000;
        wait_for_links(cluster, "the skew is known", |link| link.clock_offset_millis.is_some_and(is_close)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_reports_how_many_of_its_partitions_are_filled() {
    let (eu, us) = tokio::join!(region(1, &[]), region(1, &[]));
    // The limit holds up the fill for minutes, at the partition of this value.
    eu.patient_client().await.bucket("carts").unwrap().put("large", incompressible(1, 8 << 20)).await.unwrap();
    put_keys(&eu, "carts", 0..100).await;
    link(&us, "eu", &eu).await;
    change(&us, "eu", LinkChange::Pause).await;
    link(&eu, "us", &us).await;
    change(&eu, "us", LinkChange::Limit(Some(64 << 10))).await;
    change(&us, "eu", LinkChange::Resume).await;
    let all = ask(&us, call::regions()).await.partitions;
    wait_for_links(&us, "a part is filled", |link| link.filled.is_some_and(|filled| (1..all).contains(&filled))).await;

    change(&eu, "us", LinkChange::Limit(None)).await;
    drained(&us).await;
    assert_keys(&us, "carts", 0..100).await;
}
