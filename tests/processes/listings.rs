//! Listings skip deleted keys, however many there are.

use starling_client::{Delete, Many};
use starling_tests::{Cluster, Starling, list, short_or_soak, text};

#[tokio::test(flavor = "multi_thread")]
async fn a_page_passes_over_thousands_of_deleted_keys() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let sessions = client.bucket("sessions").unwrap();
    let deleted = short_or_soak(3_000, 50_000);
    let deletes: Vec<Delete> = (0..deleted).map(|n| sessions.delete(format!("k{n:05}"))).collect();
    Many::from(deletes).at_once(64).await.into_iter().for_each(|deleted| drop(deleted.unwrap()));
    sessions.put("last", "v").await.unwrap();

    let (mut page, mut pages) = (sessions.keys().limit(1).await.unwrap(), 1);
    while let (true, Some(next)) = (page.keys.is_empty(), page.next) {
        page = sessions.keys().limit(1).after(next).await.unwrap();
        pages += 1;
    }
    assert_eq!(page.keys, ["last"]);
    assert!(pages <= deleted / 100, "{pages} pages for {deleted} deleted keys");

    let listed = Starling::of(&cluster).json(0, &["keys", "sessions", "--limit", "1"]);
    assert_eq!(text(&list(&listed["keys"])[0]["utf8"]), "last");
}
