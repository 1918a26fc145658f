"""What the Helm chart renders from its values, and the decisions of its Jobs. No test needs an API server."""

import copy
import functools
import itertools
import json
import re
import runpy
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from support.processes.helm import CHART, EVERY_OPTION, HelmError, find, helm, render
from support.processes.pods import expand_environment
from support.pytest_plugins.prerequisites import ROOT

import holdfast
from holdfast.server.config_file import parse

DEFAULTS = yaml.safe_load((CHART / "values.yaml").read_text())
OWN_CERTIFICATE = {"tls": {"existingSecret": "own"}}
GENERATOR = runpy.run_path(str(CHART.parent / "generate.py"))
ROLLOUT = runpy.run_path(str(CHART / "files/rollout.py"))
DOWN, RUNNING, READY = ROLLOUT["Health"]


@pytest.fixture(scope="module")
def manifests() -> list[dict[str, Any]]:
    return render(EVERY_OPTION)


def run_check(manifests: list[dict[str, Any]], monkeypatch: pytest.MonkeyPatch) -> str:
    """Run the hook that precedes an upgrade, and return the node.yaml that it accepted."""
    job = find([one for one in manifests if "helm.sh/hook" in one["metadata"].get("annotations", {})], "Job")
    (container,) = job["spec"]["template"]["spec"]["containers"]
    environment = expand_environment((one["name"], one["value"]) for one in container["env"])
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    assert container["command"][-1] == (CHART / "files/check.py").read_text()
    runpy.run_path(str(CHART / "files/check.py"))
    return environment["NODE_YAML"]


def test_chart_version_matches_product_version() -> None:
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == holdfast.__version__


def test_generated_files_are_current() -> None:
    outdated = [path.name for path, text in GENERATOR["generate"]().items() if path.read_text() != text]
    assert not outdated, "run `make reference`"


def test_options_reach_node_yaml(manifests: list[dict], monkeypatch: pytest.MonkeyPatch) -> None:
    config = parse(run_check(manifests, monkeypatch), Path("node.yaml"))
    assert (config.api.bind, config.ui, config.shutdown_delay) == ("[::]:8200", False, "5s")
    assert {f"vault-{n}.vault-internal.secrets.svc.cluster.local:8201" for n in range(3)} < {*config.cluster.retry_join}
    assert config.api.x_forwarded_for_authorized_addrs == ("10.0.0.0/8",)
    assert config.seal.provider_keys == {"awskms": EVERY_OPTION["autoUnseal"]["key"]}
    node = find(manifests, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]
    mounts = {mount["name"]: mount["mountPath"] for mount in node["volumeMounts"]}
    assert (config.snapshots.target, config.snapshots.interval, config.snapshots.keep) == (mounts["backups"], "6h", 28)
    assert config.audit.devices[0].options["file_path"].startswith(mounts["audit"])


def test_custom_resources_refer_to_the_other_objects(manifests: list[dict]) -> None:
    monitor = find(manifests, "ServiceMonitor")["spec"]
    certificate = find(manifests, "Certificate")["spec"]
    service = find(manifests, "Service", "vault-internal")
    (endpoint,) = monitor["endpoints"]
    assert monitor["selector"]["matchLabels"].items() <= service["metadata"]["labels"].items()
    assert endpoint["port"] in [port["name"] for port in service["spec"]["ports"]]
    assert endpoint["tlsConfig"]["ca"]["secret"]["name"] == certificate["secretName"]
    assert f'"{certificate["secretName"]}"' in json.dumps(find(manifests, "StatefulSet"))
    assert {
        endpoint["tlsConfig"]["serverName"],
        find(manifests, "BackendTLSPolicy")["spec"]["validation"]["hostname"],
        find(manifests, "Route")["spec"]["host"],
        *find(manifests, "TLSRoute")["spec"]["hostnames"],
    } <= set(certificate["dnsNames"])
    assert find(manifests, "PrometheusRule")["spec"] == yaml.safe_load((CHART / "files/alerts.yaml").read_text())


def test_affinity_keeps_one_replica_per_node(manifests: list[dict]) -> None:
    (rules,) = find(manifests, "StatefulSet")["spec"]["template"]["spec"]["affinity"]["podAntiAffinity"].values()
    assert [rule["topologyKey"] for rule in rules] == ["rack", "kubernetes.io/hostname"]


def test_routes_use_http2_for_grpc_without_tls() -> None:
    routes = {name: EVERY_OPTION[name] for name in ("ingress", "httpRoute")}
    manifests = render(routes | {"tls": {"existingSecret": "own", "disableForClients": True}})
    assert "tls_disable: true" in json.dumps(find(manifests, "StatefulSet"))
    assert find(manifests, "Service", "vault-grpc")["spec"]["ports"][0]["appProtocol"] == "kubernetes.io/h2c"
    rules = find(manifests, "HTTPRoute")["spec"]["rules"]
    assert [rule["backendRefs"][0]["name"] for rule in rules] == ["vault-grpc", "vault"]
    ingress = find(manifests, "Ingress", "vault-grpc")
    assert ingress["metadata"]["annotations"]["nginx.ingress.kubernetes.io/backend-protocol"] == "GRPC"
    assert "cert-manager.io/issuer" not in ingress["metadata"]["annotations"]
    assert {one["backend"]["service"]["name"] for one in ingress["spec"]["rules"][0]["http"]["paths"]} == {"vault-grpc"}


@pytest.mark.parametrize("values", [OWN_CERTIFICATE, EVERY_OPTION], ids=["own certificate", "cert-manager"])
def test_rendering_is_reproducible(values: dict) -> None:
    assert helm("template", values=values) == helm("template", values=values)


def test_scaling_does_not_change_the_pods(manifests: list[dict]) -> None:
    scaled = render(EVERY_OPTION | {"replicas": 5})
    assert find(scaled, "StatefulSet")["spec"]["template"] == find(manifests, "StatefulSet")["spec"]["template"]
    assert "vault-4." in find(scaled, "ConfigMap")["data"]["retry_join"]


def test_check_rejects_a_misspelled_setting(monkeypatch: pytest.MonkeyPatch) -> None:
    manifests = render(OWN_CERTIFICATE | {"config": {"snapshots": {"target": "/backups", "intervall": "1h"}}})
    with pytest.raises(SystemExit, match="intervall"):
        run_check(manifests, monkeypatch)


def test_settings_are_not_expanded(monkeypatch: pytest.MonkeyPatch) -> None:
    audit = {"devices": [{"type": "syslog", "description": "$(RETRY_JOIN) $$ {{identity.entity.id}}\n\n'\\n\n"}]}
    text = run_check(render(OWN_CERTIFICATE | {"config": {"audit": audit}}), monkeypatch)
    assert yaml.safe_load(text)["audit"] == audit


def test_ignored_values_fail_unless_strict_is_off() -> None:
    ignored = {"autounseal": {"type": "age"}, "storage": {"sise": 1}, "ingress": {"enabled": True}}
    values = OWN_CERTIFICATE | ignored | {"global": {"a": "b"}, "resources": {"limits": {"cpu": 1}}}
    notes = helm("install", "--dry-run=client", values=values | {"strict": False})
    assert re.findall(r"(?m)^WARNING: (\S+)", notes) == ["autounseal", "storage.sise", "ingress.enabled"]
    assert re.search(r"holdfast/WARNING: \|\s+autounseal", notes)
    with pytest.raises(HelmError, match=r"autounseal .*\nstorage\.sise .*\ningress\.enabled"):
        render(values)


def test_self_initialization_without_auto_unseal_is_rejected() -> None:
    section = {"initialize": {"pgp_keys": ["a"], "requests": [{"name": "a", "path": "a"}]}}
    for values in (section, {"config": section}):
        with pytest.raises(HelmError, match="without autoUnseal"):
            render(OWN_CERTIFICATE | values)
    seal = {"on_quorum_return": "auto", "provider_keys": {"file": {}}}
    assert render(OWN_CERTIFICATE | section | {"config": {"seal": seal}})


def leaves(keys: dict[str, Any]) -> Iterator[tuple[str, ...]]:
    for key, children in keys.items():
        yield from ((key, *path) for path in (leaves(children) if children else [()]))


PATHS = list(leaves(yaml.safe_load((CHART / "files/keys.yaml").read_text())))


def parent(values: dict[str, Any], path: tuple[str, ...]) -> dict[str, Any]:
    return functools.reduce(lambda section, key: section.setdefault(key, {}), path[:-1], values)


def test_schema_rejects_a_wrong_type_for_every_value() -> None:
    values: dict[str, Any] = {}
    for path in PATHS:
        parent(values, path)[path[-1]] = ["a"] if isinstance(parent(DEFAULTS, path)[path[-1]], str) else "false"
    with pytest.raises(HelmError) as error:
        render(values)
    assert [path for path in PATHS if f"'/{'/'.join(path)}'" not in str(error.value)] == []


def another_value(name: str, value: Any) -> Any:
    match value:
        case bool():
            return not value
        case int():
            return value + 1
        case list():
            return ["other" if name in GENERATOR["STRING_LISTS"] else {"name": "other"}]
        case dict():
            return {"other": "other"}
    return "OnDelete" if name == "updateStrategy" else "other"


@pytest.mark.exhaustive
@pytest.mark.parametrize("path", [path for path in PATHS if path != ("strict",)], ids=".".join)
def test_every_value_changes_the_result(path: tuple[str, ...], manifests: list[dict]) -> None:
    values = copy.deepcopy(EVERY_OPTION) | {"strict": False}
    name = path[-1]
    if name == "disableForClients":  # excludes the routes that pass TLS through
        values = copy.deepcopy(OWN_CERTIFICATE)
        manifests = render(values)
    section = parent(values, path)
    section[name] = another_value(name, section.get(name, parent(DEFAULTS, path)[name]))
    changed = render(values)
    find(changed, "ConfigMap")["metadata"].pop("annotations", None)  # a warning is not an effect
    assert changed != manifests


def test_documented_values_are_valid(monkeypatch: pytest.MonkeyPatch) -> None:
    values: dict[str, Any] = {}
    for block in re.findall(r"(?s)```yaml\n(.*?)```", (ROOT / "docs/operations/kubernetes.md").read_text()):
        values |= yaml.safe_load(block)
    assert (
        yaml.safe_load(run_check(render(values | OWN_CERTIFICATE), monkeypatch))["initialize"] == values["initialize"]
    )


def test_declared_request_keeps_text_that_looks_like_yaml_syntax(monkeypatch: pytest.MonkeyPatch) -> None:
    data = {"texts": ["=", "<<", "012345670123", "1.10", "12:30", "no", "~", "2030-01-01"], "numbers": [86400000, 0.5]}
    section = {"pgp_keys": ["a"], "requests": [{"name": "a", "path": "a", "data": data}]}
    text = run_check(render(EVERY_OPTION | {"initialize": section}), monkeypatch)
    assert parse(text, Path("node.yaml")).initialize.requests[0].data == data


def pod_states() -> Iterator[list[Any]]:
    for states in itertools.product(itertools.product((DOWN, RUNNING, READY), (False, True)), repeat=3):
        yield [ROLLOUT["Pod"](str(ordinal), *state) for ordinal, state in enumerate(states)]


def test_rollout_never_reduces_the_ready_or_voting_pods_by_more_than_one() -> None:
    for pods in pod_states():
        if chosen := ROLLOUT["next_to_replace"](pods, all_available=True):
            assert chosen.outdated
            assert all(pod.health >= chosen.health for pod in pods), pods
            assert (ROLLOUT["next_to_replace"](pods, all_available=False) is None) == (chosen.health is READY)


def test_rollout_gives_a_broken_revision_no_second_pod() -> None:
    for pods in pod_states():
        updated = {pod.health for pod in pods if not pod.outdated}
        if updated == {DOWN} or (updated == {RUNNING} and any(pod.health is READY for pod in pods)):
            assert ROLLOUT["next_to_replace"](pods, all_available=True) is None, pods


def test_rollout_of_a_working_revision_completes_from_every_state() -> None:
    """An updated pod runs, and is ready when a quorum runs."""
    for pods in pod_states():
        for _ in range(len(pods)):
            has_quorum = sum(not pod.outdated or pod.health is not DOWN for pod in pods) >= 2
            health = READY if has_quorum else RUNNING
            pods[:] = [pod if pod.outdated else pod._replace(health=health) for pod in pods]
            if chosen := ROLLOUT["next_to_replace"](pods, all_available=True):
                pods[int(chosen.name)] = chosen._replace(outdated=False)
        assert not any(pod.outdated for pod in pods), pods
