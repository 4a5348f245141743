//! The CLI names the buckets and indexes that match a link's patterns, but are not copied.

use starling_tests::Starling;

use super::region;
use crate::tables::create_table;

#[tokio::test(flavor = "multi_thread")]
async fn link_status_and_doctor_name_the_tables_strict_buckets_and_indexes_that_stay_behind() {
    let (eu, us) = tokio::join!(region(1, &[]), region(1, &[]));
    let (client, starling) = (eu.patient_client().await, Starling::of(&eu));
    for table in ["orders", "unmatched"] {
        create_table(&client, table, &[("id", "S")]).await;
    }
    starling.json(0, &["strict", "put", "stock-eu", "figs", "5"]);
    starling.json(0, &["index", "create", "carts", "by-state", "--field", "state"]);
    let link = [
        "region",
        "link",
        "us",
        "--to",
        us.address(1),
        "--bucket",
        "orders",
        "--bucket",
        "stock*",
        "--bucket",
        "carts",
    ];
    for command in [&link[..], &["region", "status"], &["doctor"]] {
        let output = starling.run(command);
        let said = format!("{} {}", output.text(), output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
        for part in ["the table orders", "the strict bucket stock-eu", "the index by-state of carts"] {
            assert!(said.contains(part) && !said.contains("unmatched"), "{command:?}: {said}");
        }
    }
}
