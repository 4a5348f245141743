//! A link, and the wait for it, fail if tables, strict keys, TTLs or indexes would stay behind.

use starling_tests::Starling;

use super::{linked_pair, region};
use crate::tables::create_table;
use crate::typed_commands::Cli;

const WAIT: &str = "region status --wait --timeout 90s";

/// The output of a command, without line breaks.
fn said(cli: &Cli, command: &str) -> String {
    let output = cli.0.run(&Vec::from_iter(command.split(' ')));
    format!("{} {}", output.text(), output.stderr).split_whitespace().collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn both_regions_refuse_a_link_that_leaves_out_data_or_settings_until_the_operator_accepts_that() {
    let (eu, us) = tokio::join!(region(1, &[]), region(1, &[]));
    let (in_eu, in_us) = (Cli(Starling::of(&eu)), Cli(Starling::of(&us)));
    let client = eu.patient_client().await;
    for table in ["orders", "unmatched"] {
        create_table(&client, table, &[("id", "S")]).await;
    }
    in_eu.json(0, "strict put stock-eu figs 5");
    let settings = ["bucket set carts --ttl 30m", "index create carts by-state --field state"];
    for command in settings {
        in_eu.json(0, command);
    }
    let buckets = "--bucket orders --bucket stock* --bucket carts";
    let links = [
        (&in_eu, format!("region link us --to {} {buckets}", us.address(1))),
        (&in_us, format!("region link eu --to {} {buckets}", eu.address(1))),
    ];
    for (cli, link) in &links {
        let refusal = said(cli, link);
        for part in ["the table orders", "the strict bucket stock-eu", "a TTL of 30m", "the index by-state of carts"] {
            assert!(refusal.contains(part) && !refusal.contains("unmatched"), "{refusal}");
        }
        cli.refuses(1, &format!("{link} --plain-only"), "--own-settings");
        cli.refuses(1, &format!("{link} --own-settings"), "--plain-only");
        assert_eq!(cli.text(0, "region status"), "no region is linked\n");
    }

    for command in settings {
        in_us.json(0, command);
    }
    for (cli, link) in &links {
        cli.json(0, &format!("{link} --plain-only"));
    }
    for (cli, link) in &links {
        assert_eq!(cli.json(0, &format!("{WAIT} --plain-only"))["complete"], false);
        // A repetition joins no further data.
        cli.json(0, link);
        for command in ["region status", "doctor"] {
            assert!(said(cli, command).contains("the table orders"), "{command}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_wait_fails_in_both_regions_for_a_table_or_a_ttl_that_is_newer_than_the_link() {
    let (eu, us) = linked_pair((1, 1)).await;
    let clis = [Cli(Starling::of(&eu)), Cli(Starling::of(&us))];
    assert_eq!(clis[1].json(0, WAIT)["complete"], true);

    create_table(&eu.patient_client().await, "carts-paid", &[("id", "S")]).await;
    clis[0].json(0, "bucket set carts --ttl 1h");
    for cli in &clis {
        cli.refuses(1, &format!("{WAIT} --own-settings"), "--plain-only");
        cli.refuses(1, &format!("{WAIT} --plain-only"), "--own-settings");
        cli.json(0, &format!("{WAIT} --plain-only --own-settings"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_is_not_unlinked_during_its_fill_unless_the_operator_accepts_missing_keys() {
    let (eu, us) = tokio::join!(region(1, &[]), region(1, &[]));
    let (in_eu, in_us) = (Cli(Starling::of(&eu)), Cli(Starling::of(&us)));
    in_eu.json(0, "put carts alice figs");
    in_us.json(0, &format!("region link eu --to {} --bucket carts", eu.address(1)));
    in_us.refuses(1, "region unlink eu -y", "--allow-incomplete");
    in_us.json(0, "region unlink eu -y --allow-incomplete");
    in_us.json(3, "get carts alice");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_with_keys_in_both_regions_is_linked_only_if_the_operator_asks_for_a_merge() {
    let (eu, us) = tokio::join!(region(1, &[]), region(1, &[]));
    let in_eu = Cli(Starling::of(&eu));
    let in_us = Cli(Starling::of(&us));
    in_eu.json(0, "put carts alice figs");
    in_us.json(0, "put carts bob milk");
    let links = [
        (&in_eu, format!("region link us --to {} --bucket carts", us.address(1))),
        (&in_us, format!("region link eu --to {} --bucket carts", eu.address(1))),
    ];
    for (cli, link) in &links {
        cli.refuses(1, link, "--merge");
        assert_eq!(cli.text(0, "region status"), "no region is linked\n");
        cli.json(0, &format!("{link} --merge"));
    }
    for (cli, link) in &links {
        // A repetition merges nothing.
        cli.json(0, link);
    }
    in_eu.json(0, WAIT);
    assert_eq!(in_us.text(0, "get carts alice --raw"), "figs");
}
