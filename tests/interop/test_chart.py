"""The Helm chart and the GitHub workflows, without a cluster. `make kubernetes` installs the chart."""

import base64
import json
import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from cluster import PROGRAMS, ROOT

CHART = ROOT / "deploy" / "helm" / "starling"
OPTIONS = (
    "backup.target=s3://b/p,backup.credentials=s3,backup.continuous=true,cli.enabled=true,networkPolicy.enabled=true,"
    "monitoring.serviceMonitor=true,monitoring.alerts=true,monitoring.dashboard=true,monitoring.labels.release=p"
)
EXISTING = "tls.source=existing,tls.existing.ca=ca,tls.existing.nodes=nodes,tls.existing.root=root"
SECURE = [f"tls.enabled=true,{source}" for source in ["tls.source=generated", "tls.source=cert-manager", EXISTING]]
LINK = "regions.buckets={carts*,old stock},regions.links.us.address=us.example:7401"
GITOPS = "gitops.enabled=true"
OPEN = "tls.enabled=false,settings.tls=off"

needs_helm = pytest.mark.skipif(not shutil.which("helm"), reason="helm is not installed (conda-forge: kubernetes-helm)")


def helm(*arguments):
    return subprocess.run(["helm", *arguments], capture_output=True, text=True, check=False)


def render_all(values, *flags):
    done = helm("template", "shop", CHART, "--namespace", "db", "--set", values, *flags)
    assert done.returncode == 0, done.stderr
    return [found for found in yaml.safe_load_all(done.stdout) if found]


def render(values, *flags):
    """The objects by kind and name. Of two hooks with one name, only the last is kept."""
    return {(found["kind"], found["metadata"]["name"]): found for found in render_all(values, *flags)}


def template_of(found: dict[str, Any]) -> dict[str, Any]:
    spec = found.get("spec", {})
    spec = spec.get("jobTemplate", {}).get("spec", spec)
    return found if found["kind"] == "Pod" else spec.get("template", {})


def pod_of(found):
    return template_of(found).get("spec")


def link_jobs(objects):
    return {name: found for (kind, name), found in objects.items() if kind == "Job" and "-link-" in name}


def nodes_of(objects):
    return objects["StatefulSet", "shop-starling"]["spec"]


def node_config(values: str, pod: str = "shop-starling-0", zone_label: str = "") -> str:
    """Runs the command of a node's container with the argument `config`, which prints the settings."""
    (container,) = nodes_of(render(values))["template"]["spec"]["containers"]
    env = {entry["name"]: entry.get("value", "").replace("$(STARLING_NAME)", pod) for entry in container["env"]}
    env |= {"STARLING_NAME": pod, "ZONE": zone_label, "PATH": f"{PROGRAMS}:{os.environ['PATH']}"}
    *shell, script = container["command"]
    return subprocess.check_output([*shell, f"{script} config"], env=env, text=True)


@needs_helm
@pytest.mark.parametrize("values", ["replicas=1", f"{OPTIONS},{OPEN}", *(f"{OPTIONS},{tls}" for tls in SECURE)])
def test_the_chart_passes_the_linter_and_every_pod_is_hardened(values):
    linted = helm("lint", "--strict", CHART, "--set", values)
    assert linted.returncode == 0, linted.stdout
    pods = [pod for pod in map(pod_of, render_all(values)) if pod]
    assert len(pods) == (8 if values == "replicas=1" else 11)
    for pod in pods:
        (container,) = pod["containers"]
        assert pod["securityContext"]["runAsNonRoot"] and container["securityContext"]["readOnlyRootFilesystem"]
        assert {mount["name"] for mount in container["volumeMounts"]} - {"data"} == {
            volume["name"] for volume in pod.get("volumes", [])
        }


@needs_helm
def test_the_disruption_budget_lets_one_node_go_and_counts_only_ready_nodes():
    objects = render(OPTIONS)
    nodes = nodes_of(objects)
    assert objects["PodDisruptionBudget", "shop-starling"]["spec"] == {
        "maxUnavailable": 1,
        "selector": nodes["selector"],
    }
    assert nodes["template"]["spec"]["containers"][0]["readinessProbe"]["httpGet"]["path"] == "/readyz"


@needs_helm
@pytest.mark.parametrize("tls", SECURE[:2])
def test_the_pods_mount_only_what_the_release_makes_and_never_the_key_of_a_ca(tls):
    objects = render(f"{OPTIONS},{tls}")
    made = {name for kind, name in objects if kind in {"Secret", "ConfigMap"}}
    made |= {found["spec"]["secretName"] for (kind, _), found in objects.items() if kind == "Certificate"}
    volumes = [volume for pod in map(pod_of, objects.values()) if pod for volume in pod["volumes"]]
    sources = [source for volume in volumes for source in volume.get("projected", {}).get("sources", [])]
    mounted = {reference["name"] for source in sources for reference in source.values()}
    assert mounted <= made
    assert mounted - {"shop-starling-ca"} == {"shop-starling-nodes", "shop-starling-root"}


@needs_helm
@pytest.mark.parametrize(("tls", "kind"), [(SECURE[0], "Secret"), (SECURE[1], "Certificate")])
def test_a_link_gets_a_service_a_certificate_and_the_secret_of_the_other_region(tls, kind):
    objects = render(f"replicas=1,{tls},{LINK},regions.service.type=LoadBalancer")
    service = objects["Service", "shop-starling-link"]["spec"]
    assert (service["type"], [port["port"] for port in service["ports"]]) == ("LoadBalancer", [7401])
    assert (kind, "shop-starling-for-us") in objects
    mounting = [key for key, found in objects.items() if "shop-starling-from-us" in json.dumps(found)]
    assert mounting == [("StatefulSet", "shop-starling")]
    secret = nodes_of(objects)["template"]["spec"]["volumes"][0]["projected"]["sources"][-1]["secret"]
    files = ["nodes-authority.crt", "client-link.crt", "client-link.key"]
    assert secret["optional"] and [item["path"] for item in secret["items"]] == [f"regions/us/{file}" for file in files]


@needs_helm
def test_the_job_of_a_link_adds_the_user_and_retries_until_the_other_region_answers():
    (job,) = link_jobs(render(f"{SECURE[2]},{LINK}")).values()
    assert "annotations" not in job["metadata"], "a hook would block upgrades while the other region is down"
    mocks = """
        sleep() { is_up=yes; }
        starling() { printf '%s|' "$@"; echo; case $2 in grant) false ;; link) [ "$is_up" ] ;; esac; }
    """
    script = mocks + pod_of(job)["containers"][0]["command"][2]
    assert subprocess.run(["sh", "-ec", script], capture_output=True, text=True, check=True).stdout.splitlines() == [
        "role|set|region-us|replicate:carts*|replicate:old stock|",
        "user|grant|region-us|region-us|",
        "user|add|region-us|--role|region-us|",
        *["region|link|us|--to=us.example:7401|--bucket=carts*|--bucket=old stock|"] * 2,
    ]


@needs_helm
def test_the_address_of_a_link_starts_a_new_job_and_changes_no_pod():
    prepared, linked = (render(f"{SECURE[2]},{LINK}{more}") for more in [",regions.links.us.address=", ""])
    assert nodes_of(prepared) == nodes_of(linked)
    assert len(link_jobs(prepared) | link_jobs(linked)) == 2
    assert "region link" not in json.dumps(link_jobs(prepared))


@needs_helm
def test_a_link_accepts_gaps_only_if_the_values_say_so():
    for value, flag in [("plainOnly", "--plain-only"), ("ownSettings", "--own-settings"), ("merge", "--merge")]:
        strict, lenient = (render(f"{SECURE[2]},{LINK}{more}") for more in ["", f",regions.{value}=true"])
        assert flag not in json.dumps(link_jobs(strict))
        assert flag in json.dumps(link_jobs(lenient))


@needs_helm
def test_scaling_changes_no_pod():
    three, five = (nodes_of(render(f"tls.enabled=true,replicas={count}")) for count in [3, 5])
    assert three | {"replicas": 5} == five


@needs_helm
@pytest.mark.parametrize("tls", [OPEN, *SECURE[1:]])
def test_the_gitops_mode_renders_the_same_objects_each_time_and_no_hook_or_job(tls: str) -> None:
    values = f"{GITOPS},{OPTIONS},{LINK},{tls}"
    objects = render_all(values)
    assert objects == render_all(values, "--is-upgrade")
    assert "helm.sh/" not in json.dumps(objects)
    assert not {found["kind"] for found in objects} & {"Job", "Pod", "Secret"}


@needs_helm
def test_switching_to_the_gitops_mode_changes_no_node() -> None:
    assert nodes_of(render(f"{GITOPS},{SECURE[1]}")) == nodes_of(render(SECURE[1]))


@needs_helm
def test_the_first_apply_of_a_shrink_changes_only_the_ring_and_the_second_only_the_pods() -> None:
    five, leaving, three = (render(f"{GITOPS},{OPEN},replicas={count}") for count in ["5", "5,gitops.members=3", "3"])
    assert [key for key in five if five[key] != leaving[key]] == [("Deployment", "shop-starling-ring")]
    assert [key for key in five if leaving[key] != three[key]] == [("StatefulSet", "shop-starling")]


@needs_helm
def test_a_node_accepts_the_settings_of_the_chart(tmp_path):
    settings = {"max_hints_per_node": 2_000_000, "trace_sample": 0.5, "http_hosts": ["a.example", "b.example"]}
    (tmp_path / "values.json").write_text(json.dumps({"settings": settings}))
    (container,) = nodes_of(render("replicas=3", "--values", tmp_path / "values.json"))["template"]["spec"][
        "containers"
    ]
    given = {variable["name"]: variable.get("value", "n0") for variable in container["env"]}
    env = {name: value.replace("$(STARLING_NAME)", "n0") for name, value in given.items()}
    done = subprocess.run([PROGRAMS / "starling-node", "config"], env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    for expected in ["2000000", "0.5", "a.example,b.example", "n0.shop-starling-nodes.db.svc.cluster.local:7401"]:
        assert expected in done.stdout


@needs_helm
def test_nodes_have_certificates_unless_two_values_turn_tls_off() -> None:
    assert re.search(r"^certs_dir += /etc/starling/certs", node_config("replicas=3"), re.MULTILINE)
    # YAML reads an unquoted `off` as false.
    for values in [OPEN, "tls.enabled=false,settings.tls=false"]:
        assert re.search(r"^tls += off", node_config(f"ipv6=true,{values}"), re.MULTILINE)


@needs_helm
def test_generated_certificates_last_ten_years_because_nothing_renews_them() -> None:
    certificate = base64.b64decode(render("replicas=1")["Secret", "shop-starling-root"]["data"]["tls.crt"])
    subprocess.run(["openssl", "x509", "-noout", "-checkend", str(3649 * 86_400)], input=certificate, check=True)
    assert render(SECURE[1])["Certificate", "shop-starling-root"]["spec"]["duration"] == "8760h"


@needs_helm
def test_nodes_listen_on_ipv6_only_on_request() -> None:
    assert "[::]" not in node_config("replicas=3")
    assert set(re.findall(r"\[::\]:(\d+)", node_config("ipv6=true"))) == {"7401", "7480"}


@needs_helm
@pytest.mark.parametrize(
    ("number", "label", "zone"), [(0, "", "a"), (1, "", "eu-1b"), (10, "", "default"), (0, "West", "west")]
)
def test_a_pod_without_a_zone_label_takes_its_zone_from_the_values(number: int, label: str, zone: str) -> None:
    config = node_config("zones.shop-starling-0=a,zones.shop-starling-1=eu-1b", f"shop-starling-{number}", label)
    assert re.findall(r"^zone\W+([\w-]+)", config, re.MULTILINE) == [zone]


@needs_helm
def test_flux_substitutes_no_variables_of_scripts_or_of_the_dashboard() -> None:
    with_variables = [found for found in render_all(f"{OPTIONS},{LINK},{GITOPS},{OPEN}") if "${" in json.dumps(found)]
    assert len(with_variables) >= 2
    for found in with_variables:
        assert found["metadata"]["annotations"]["kustomize.toolkit.fluxcd.io/substitute"] == "disabled"


@needs_helm
def test_each_pod_of_the_cli_gets_the_added_labels_and_annotations_and_keeps_its_own() -> None:
    def metadata(*flags: str) -> list[dict[str, Any]]:
        return [pod["metadata"] for pod in map(template_of, render_all(f"{OPTIONS},{LINK}", *flags)) if pod]

    expected = metadata()
    for pod in expected:
        if pod["labels"].get("app.kubernetes.io/component") != "node":
            pod["labels"]["identity"] = "true"
            pod.setdefault("annotations", {})["inject"] = "false"
    added = r"cliPodLabels.identity=true,cliPodLabels.app\.kubernetes\.io/component=node,cliPodAnnotations.inject=false"
    assert metadata("--set-string", added) == expected


@needs_helm
@pytest.mark.parametrize(
    ("values", "expected"),
    [
        (OPEN, [None, None]),
        (SECURE[1], ["https", "https"]),
        (f"{SECURE[1]},service.type=LoadBalancer", [None, "https"]),
        (f"{SECURE[1]},service.type=LoadBalancer,service.appProtocol=tls", ["tls", "https"]),
    ],
)
def test_the_http_port_declares_tls_and_keeps_its_name(values: str, expected: list[str | None]) -> None:
    objects = render(values)
    ports = [
        port for suffix in ["", "-nodes"] for port in objects["Service", f"shop-starling{suffix}"]["spec"]["ports"]
    ]
    assert [port.get("appProtocol") for port in ports if port["name"] == "http"] == expected


@needs_helm
def test_the_values_of_the_guide_for_openshift_leave_no_pod_a_fixed_user_or_group(tmp_path: Path) -> None:
    (values,) = re.findall(r"\| OpenShift \| `(.+?)`", (ROOT / "docs" / "guide" / "kubernetes.md").read_text())
    (tmp_path / "values.yaml").write_text(values)
    pods = map(pod_of, render_all(OPTIONS, "--values", tmp_path / "values.yaml"))
    assert {field for pod in pods if pod for field in pod["securityContext"]} == {"runAsNonRoot", "seccompProfile"}


@needs_helm
@pytest.mark.parametrize("enabled", [True, False])
def test_a_parent_chart_turns_the_chart_on_and_off(tmp_path: Path, enabled: bool) -> None:
    shutil.copytree(CHART, tmp_path / "charts" / "starling")
    dependency = {"name": "starling", "version": "*", "condition": "starling.enabled"}
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
    (tmp_path / "Chart.yaml").write_text(json.dumps(parent))
    done = helm("template", "shop", tmp_path, "--set", f"starling.enabled={json.dumps(enabled)}")
    assert done.returncode == 0, done.stderr
    assert ("kind: StatefulSet" in done.stdout) == enabled


@needs_helm
def test_an_upgrade_may_reuse_values_that_lack_the_optional_ones() -> None:
    missing = "gitops=null,ipv6=null,zones=null,cliPodLabels=null,cliPodAnnotations=null,service.appProtocol=null"
    assert render_all(f"{OPTIONS},{EXISTING},{missing}") == render_all(f"{OPTIONS},{EXISTING}")


@needs_helm
def test_the_monitoring_objects_hold_the_rules_and_the_dashboard():
    objects = render(OPTIONS)
    rules = yaml.safe_load((ROOT / "deploy" / "prometheus-alerts.yml").read_text())
    assert objects["PrometheusRule", "shop-starling"]["spec"] == rules
    dashboard = objects["ConfigMap", "shop-starling-dashboard"]["data"]["starling.json"]
    assert dashboard == (ROOT / "deploy" / "grafana-dashboard.json").read_text()
    wanted = objects["ServiceMonitor", "shop-starling"]["spec"]["selector"]["matchLabels"].items()
    services = {name: found["metadata"]["labels"] for (kind, name), found in objects.items() if kind == "Service"}
    assert [name for name, labels in services.items() if wanted <= labels.items()] == ["shop-starling-nodes"]


@needs_helm
@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ("replica=5", "replica"),
        ("replicas=0", "replicas"),
        ("settings.data_dir=/tmp", "data_dir"),
        ("zones.starling-0=a", "such as shop-starling-0"),
        ("zones.shop-starling-0=rack 7", "zones"),
        ("backup.target=/mnt/backups", "target"),
        ("regions.links.us.address=us.example:7401", "regions.links needs regions.buckets"),
        (f"{LINK},regions.links.us.address=us.example", "address"),
        (f"{LINK},regions.service.type=LoadBalancer,{OPEN}", "require TLS"),
        (f"{LINK},regions.service.type=NodePort,{SECURE[1]},settings.tls=prefer", "require TLS"),
        ("backup.continuous=true", "backup.continuous needs backup.target"),
        ("tls.enabled=true,tls.source=existing", "needs tls.existing.ca"),
        ("tls.enabled=false", "--set tls.enabled=false,settings.tls=off"),
        ("settings.tls=off", "contradicts tls.enabled=true"),
        (GITOPS, "needs tls.source=existing or cert-manager"),
        (f"{GITOPS},{OPEN},gitops.members=4", "must not exceed replicas"),
        ("gitops.members=3", "needs gitops.enabled"),
    ],
)
def test_a_wrong_value_is_named(values, expected):
    done = helm("template", "shop", CHART, "--set", values)
    assert done.returncode != 0 and expected in done.stderr, done.stderr


@pytest.mark.skipif(not shutil.which("actionlint"), reason="actionlint is not installed (conda-forge)")
def test_the_workflows_pass_actionlint():
    subprocess.run(["actionlint", *(ROOT / ".github" / "workflows").iterdir()], check=True)
