"""Runs the tests of the JavaScript client, and gives them a cluster."""

import shutil
import subprocess

import pytest

from cluster import ROOT, Cluster

PACKAGE = ROOT / "clients" / "javascript"


def run(*command, env=None):
    done = subprocess.run(command, cwd=PACKAGE, env=env, capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_client_follows_the_rules_for_retries():
    run(
        "node",
        "--test",
        "--test-reporter=spec",
        "test/failover-scripts.test.js",
        "test/retries.test.js",
        "test/regions.test.js",
        "test/range-pages.test.js",
        "test/index-requests.test.js",
    )


def test_the_client_copes_with_slow_links_and_bursts_and_renews_its_credentials():
    run("node", "--test", "--test-reporter=spec", "test/transport.test.js", "test/credentials.test.js")


def test_the_client_hedges_at_a_silent_node():
    run("node", "--test", "--test-reporter=spec", "test/hedging.test.js")


def test_a_watch_reconnects_and_waits_without_disturbing_other_requests():
    run("node", "--test", "--test-reporter=spec", "test/watch.test.js")


def test_the_client_makes_keys_from_parts():
    run("node", "--test", "--test-reporter=spec", "test/tuple-keys.test.js")


def test_the_client_reads_zstd_values():
    run("node", "--test", "--test-reporter=spec", "test/compression.test.js")


def test_the_client_notices_altered_requests_and_answers():
    with Cluster(1) as cluster:
        env = cluster.env | {"TEST_CLUSTER_URLS": cluster.urls[0]}
        run("node", "--test", "--test-reporter=spec", "test/alterations.test.js", env=env)


def test_the_client_has_sloppy_quorums_complete_pages_and_dated_writes():
    with Cluster(1) as cluster:
        env = cluster.env | {"TEST_CLUSTER_URLS": cluster.urls[0]}
        run("node", "--test", "--test-reporter=spec", "test/quorums.test.js", env=env)


def test_the_client_works_with_a_cluster_in_which_nodes_fail():
    with Cluster(3) as cluster:
        env = cluster.env | {"TEST_CLUSTER_URLS": ",".join(cluster.urls)}
        run("node", "--test", "--test-reporter=spec", "test/operations.test.js", env=env)


def test_the_client_watches_scans_queries_reads_ranges_and_sends_bulk_requests():
    with Cluster(3) as cluster:
        env = cluster.env | {"TEST_CLUSTER_URLS": ",".join(cluster.urls), "TEST_CLUSTER_ADDRESS": cluster.addresses[0]}
        # The tests of ranges begin a ring change, which can reset a new watch. The bulk tests leave a node dead.
        run("node", "--test", "--test-reporter=spec", "test/feed.test.js", env=env)
        run("node", "--test", "--test-reporter=spec", "test/ranges.test.js", "test/indexes.test.js", env=env)
        run("node", "--test", "--test-reporter=spec", "test/bulk.test.js", env=env)


def test_the_client_stores_json_and_its_entries_have_contexts_and_parts():
    with Cluster(1) as cluster:
        cluster.run("bucket", "set", "prefixes", "--feed", "on")
        env = cluster.env | {"TEST_CLUSTER_URLS": cluster.urls[0]}
        run("node", "--test", "--test-reporter=spec", "test/json.test.js", "test/entries.test.js", env=env)


def test_an_update_keeps_what_the_caller_did_not_change():
    with Cluster(1) as cluster:
        env = cluster.env | {"TEST_CLUSTER_URLS": cluster.urls[0]}
        run("node", "--test", "--test-reporter=spec", "test/updates.test.js", env=env)


def test_the_client_has_counters_sets_maps_and_overwriting_buckets():
    with Cluster(3) as cluster:
        env = cluster.env | {"TEST_CLUSTER_URLS": ",".join(cluster.urls)}
        run("node", "--test", "--test-reporter=spec", "test/data-types.test.js", env=env)


def test_the_client_has_strict_buckets_transactions_and_locks():
    with Cluster(3) as cluster:
        env = cluster.env | {"TEST_CLUSTER_URLS": ",".join(cluster.urls)}
        run("node", "--test", "--test-reporter=spec", "test/strict.test.js", "test/transactions.test.js", env=env)


@pytest.mark.skipif(not shutil.which("tsc"), reason="tsc is not installed (Debian: node-typescript)")
def test_the_declarations_compile_with_an_application():
    strict = ["--strict", "--exactOptionalPropertyTypes"]
    run("tsc", "--noEmit", *strict, "--target", "es2022", "--module", "node16", "test/usage.ts")
