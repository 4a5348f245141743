"""The metrics, the dashboard and the alert rules, with a real Prometheus."""

import json
import math
import re
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from threading import Event
from typing import Any

import httpx
import pytest

from cluster import ROOT, Cluster, eventually

RULES = ROOT / "deploy" / "prometheus-alerts.yml"
RULE_TESTS = ROOT / "deploy" / "prometheus-alerts.test.yml"
DASHBOARD = json.loads((ROOT / "deploy" / "grafana-dashboard.json").read_text())
MANUAL = (ROOT / "docs" / "reference" / "monitoring.md").read_text()

VARIABLES = {"$job": "starling", "$instance": ".+", "$__rate_interval": "5m"}
TARGETS = [target for panel in DASHBOARD["panels"] for target in panel.get("targets", [])]
METRIC = r"\b(?:starling|process)_\w+"


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """A cluster with a link, so that the series of links exist."""
    with Cluster(5) as cluster, Cluster(1) as other:
        cluster.run("region", "link", "us", "--to", other.addresses[0], "--bucket", "carts")
        other.run("region", "link", "eu", "--to", cluster.addresses[0], "--bucket", "carts")
        yield cluster


@pytest.fixture(scope="module")
def prometheus(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[httpx.Client]:
    """A Prometheus that has scraped five nodes under load and then four, so hint and failure series exist."""
    with scraping(cluster, tmp_path_factory.mktemp("prometheus")) as prometheus, http_load(cluster.urls[0]):
        eventually("all nodes are scraped", lambda: query(prometheus, "count(starling_ready) == 5"))
        cluster.run("bench", "--keys", "100", "--clients", "4", "--warm-up", "0s", "--duration", "2s")
        cluster.kill(5)
        for expression in [
            "starling_member_down_seconds",
            "starling_link_round_trip_seconds and starling_link_clock_offset_seconds",
            "starling_hints_pending_by_target",
            'rate(starling_requests_total{outcome="quorum_not_met"}[5m]) > 0',
        ]:
            eventually(f"{expression} has data", lambda expression=expression: query(prometheus, expression))
        yield prometheus


def test_the_rules_are_valid() -> None:
    promtool("check", "rules", "--lint-fatal", str(RULES))


def test_each_rule_fires_and_stays_quiet() -> None:
    promtool("test", "rules", str(RULE_TESTS))
    assert set(re.findall(r'alertname="(\w+)"', RULE_TESTS.read_text())) == set(alerts())


def test_each_aggregation_keeps_the_namespace_by_which_alerts_are_routed() -> None:
    groupings = re.findall(r"\b(?:by|on) \((.*?)\)", RULES.read_text())
    assert groupings and all("namespace" in labels.split(", ") for labels in groupings)


def test_the_manual_lists_each_alert_with_its_severity() -> None:
    assert dict(re.findall(r"^\| `(Starling\w+)` \| (\w+) \|", MANUAL, re.MULTILINE)) == alerts()


@pytest.mark.usefixtures("prometheus")
def test_the_metrics_follow_the_conventions_of_prometheus(cluster: Cluster) -> None:
    for url in cluster.urls[:4]:
        promtool("check", "metrics", stdin=httpx.get(f"{url}/metrics").text)


def test_the_manual_lists_exactly_the_metrics_and_their_labels(prometheus: httpx.Client) -> None:
    rows = re.findall(rf"^\| `({METRIC})` \|([^|]*)\|", MANUAL, re.MULTILINE)
    documented = {name: set(re.findall(r"\w+", labels)) for name, labels in rows}
    scraped = {
        re.sub(r"_(bucket|sum|count)$", "", series["__name__"]): set(series) - {"__name__", "job", "instance", "le"}
        for series in api(prometheus, "series", {"match[]": '{__name__=~"(starling|process)_.+"}'})
    }
    assert documented == scraped


def test_each_query_of_the_dashboard_returns_data_with_the_labels_of_its_legend(prometheus: httpx.Client) -> None:
    assert TARGETS
    for target in TARGETS:
        expression = re.sub(r"\$\w+", lambda variable: VARIABLES[variable[0]], target["expr"])
        found = query(prometheus, expression)
        assert any(math.isfinite(float(series["value"][1])) for series in found), expression
        legend = set(re.findall(r"\{\{(\w+)\}\}", target.get("legendFormat", "")))
        assert all(legend <= set(series["metric"]) for series in found), expression


def test_the_rules_and_the_dashboard_name_only_metrics_and_label_values_that_exist(prometheus: httpx.Client) -> None:
    variables = [variable["query"] for variable in DASHBOARD["templating"]["list"]]
    text = "\n".join([RULES.read_text(), *variables, *(target["expr"] for target in TARGETS)])
    assert set(re.findall(METRIC, text)) <= set(api(prometheus, "label/__name__/values"))
    # Read the declared label values from the source, because some appear only after failures that this test lacks.
    declared = re.findall(r'=> "(\w+)"', (ROOT / "node" / "src" / "support" / "telemetry" / "labels.rs").read_text())
    for label, values in set(re.findall(r'(\w+)(?:=|=~|!~|!=)"([a-z_|]+)"', text)):
        assert set(values.split("|")) <= {*declared, *api(prometheus, f"label/{label}/values")}, label


def test_prometheus_notices_the_dead_node_with_the_rules(prometheus: httpx.Client) -> None:
    eventually("an alert is pending", lambda: query(prometheus, 'ALERTS{alertname="StarlingScrapeFailing"}'))

    def healths() -> list[str]:
        return [rule["health"] for group in api(prometheus, "rules")["groups"] for rule in group["rules"]]

    eventually("all rules are evaluated", lambda: "unknown" not in healths())
    assert healths() == ["ok"] * len(alerts())


@contextmanager
def scraping(cluster: Cluster, folder: Path) -> Iterator[httpx.Client]:
    targets = [url.removeprefix("http://") for url in cluster.urls]
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(RULES)],
        "scrape_configs": [{"job_name": "starling", "static_configs": [{"targets": targets}]}],
    }
    (folder / "prometheus.yml").write_text(json.dumps(config))
    command = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data"]
    log = folder / "log"
    with log.open("w") as output:
        process = subprocess.Popen([*command, "--web.listen-address=127.0.0.1:0"], cwd=folder, stderr=output)

    def address() -> re.Match[str] | None:
        assert process.poll() is None, log.read_text()
        return re.search(r'msg="Listening on".* address=(\S+)\s', log.read_text())

    try:
        url = f"http://{eventually('Prometheus listens', address)[1]}"
        with httpx.Client(base_url=url, timeout=60) as client:
            eventually("Prometheus is ready", lambda: client.get("/-/ready").is_success)
            yield client
    finally:
        process.kill()
        process.wait()


@contextmanager
def http_load(url: str) -> Iterator[None]:
    """Sends HTTP requests, including invalid ones, and reads that fail while a primary is down."""
    stop = Event()

    def work() -> None:
        with httpx.Client(base_url=f"{url}/buckets/load/keys", timeout=60) as client:
            while not stop.is_set():
                key = client.post("", content="value").headers.get("location", "/missing").rpartition("/")[2]
                client.get(key, params={"pr": "all"})
                client.put(key, headers={"If-None-Match": "*"})
                client.delete(key)

    with ThreadPoolExecutor(1) as pool:
        worker = pool.submit(work)
        try:
            yield
        finally:
            stop.set()
        worker.result()


def alerts() -> dict[str, str]:
    """The severity of each alert."""
    return dict(re.findall(r"- alert: (\w+).*?severity: (\w+)", RULES.read_text(), re.DOTALL))


def query(prometheus: httpx.Client, expression: str) -> Any:
    return api(prometheus, "query", {"query": expression})["result"]


def api(prometheus: httpx.Client, path: str, parameters: dict[str, str] | None = None) -> Any:
    response = prometheus.get(f"/api/v1/{path}", params=parameters)
    assert response.is_success, f"{parameters}: {response.text}"
    return response.json()["data"]


def promtool(*arguments: str, stdin: str = "") -> None:
    done = subprocess.run(["promtool", *arguments], input=stdin, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
