"""A write that the last release accepts has the same result today, and a new stored parameter needs a feature level."""

import itertools
import re
import zlib
from collections.abc import Callable, Iterator

import pytest
import requests
from support.pytest_plugins.modes import SETTING
from support.released import LAST_RELEASE
from support.released.writes import NodePair, Parameter, Write, node_pair

pytestmark = pytest.mark.slow

EXEMPT: dict[Parameter, str] = {
    Parameter(f"sys/{mount}/sample", "allow_slashes_in_identity_templates"): (
        "it only grants, and its separate record holds the hash of the text, so it lapses if the release changes that"
    )
    for mount in ("policies/acl", "policy")
} | {
    Parameter(f"sys/{route}", name): "it selects what one request does or shows, and is not stored"
    for route, names in {
        "access-analysis/path": ["person"],
        "audit-search": ["person"],
        "why-denied": ["person"],
        "control-group/request": ["changes", "values"],
        "replication/dr/unsent": ["confirm", "ids", "skip"],
        "storage/raft/snapshot": ["revive"],
        "storage/raft/snapshot-force": ["revive"],
    }.items()
    for name in names
}
"""The new parameters that are not rejected below a feature level, each with the reason why that is safe.

A node of the last release ignores such a parameter, and drops it when it writes the record.
"""

ACTIONS: dict[Parameter, dict[str, object]] = {
    Parameter("sys/person-removal/start", "keep"): {"person": "sample", "keep": ["sample"]},
}
"""A request for each new parameter of a route without generated writes: it cannot be read back, or Vault lacks it."""

CORRECTED: dict[Parameter, str] = {
    Parameter("auth/jwt/role/sample", "role_type"): "a write with allowed_redirect_uris to a jwt role needs it",
    Parameter("pki/issuer/sample", "leaf_not_after_behavior"): "an empty value clears it",
    Parameter("pki/roles/sample", "serial_number_source"): "a rewritten role keeps json",
    Parameter("totp/keys/sample", "generate"): "a write cannot replace a key",
}
"""The parameters whose result differs from the last release's, each with the correction that the change log names."""

KEEPS_OMITTED = {
    "auth/azure/config",
    "aws/config/root",
    "ldap/config",
    "pki/issuer/sample",
    "sys/quotas/config",
    "sys/quotas/rate-limit/sample",
}
"""The routes whose write keeps some omitted parameters that the last release resets, as the change log says."""

DEPENDS_ON_MODE = {
    "identity/entity/name/sample",
    "identity/group/name/sample",
    "kubernetes/config",
    "pki/config/auto-tidy",
}
"""The routes whose results differ between the modes, so they are compared only in Vault mode."""

_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


@pytest.fixture(scope="module")
def nodes() -> Iterator[NodePair]:
    with node_pair(LAST_RELEASE) as pair:
        yield pair


def find_ungated(nodes: NodePair) -> set[Parameter]:
    """Return the new parameters, except those whose write is rejected for the cluster's feature level."""
    new = nodes.new_parameters()
    gated = set()
    actions = (Write(parameter, parameter.route, "", [body]) for parameter, body in ACTIONS.items())
    for write in itertools.chain(actions, nodes.writes(new.__contains__)):
        _, response = nodes.send("POST", write.path, write.bodies[0])
        if not response.ok and "feature level" in response.text:
            gated.add(write.parameter)
    return new - gated


def stored_value(response: requests.Response, name: str) -> str | None:
    data = (response.json().get("data") or {}) if response.status_code == 200 else {}
    node_url = response.url.partition("/v1/")[0]
    return _UUID.sub("UUID", repr(data[name]).replace(node_url, "NODE")) if name in data else None


def compare_writes(nodes: NodePair, is_selected: Callable[[Parameter], bool]) -> dict[Parameter, str]:
    """Return, for each parameter whose write the release accepts, how the result differs today, or ""."""
    new = nodes.new_parameters()
    results = {}
    for write in nodes.writes(lambda parameter: parameter in new or is_selected(parameter)):
        setting, _, clearing = write.bodies
        for body in (setting, clearing) if write.parameter.route in KEEPS_OMITTED else write.bodies:
            before, now = nodes.send("POST", write.path, body)
            if not before.ok:
                break
            if write.parameter in new:  # the release ignored it, with a warning
                problem = "" if now.ok or "feature level" in now.text else f"rejected: {now.text}"
            elif now.status_code != before.status_code:
                problem = f"status {now.status_code} instead of {before.status_code}: {now.text}"
            else:
                was, value = (stored_value(read, write.parameter.name) for read in nodes.send("GET", write.read_path))
                problem = "" if was in (None, value) else f"reads {value} instead of {was}"
            results[write.parameter] = problem and f"{body}: {problem}"
            if problem:
                break
    return results


def test_new_stored_parameter_has_a_feature_level_or_an_exemption(nodes: NodePair) -> None:
    assert find_ungated(nodes) == set(EXEMPT), "use Stored(level=) with require_levels, or give the reason in EXEMPT"


@pytest.mark.parametrize("one_in", [10, pytest.param(1, marks=pytest.mark.exhaustive)])
@pytest.mark.parametrize("enabled", [False, True], ids=["off", "on"])
def test_writes_have_the_results_of_the_last_release(nodes: NodePair, enabled: bool, one_in: int) -> None:
    """In either mode, statuses and defaults are those that the release has in Vault mode."""
    nodes.released.write(SETTING, enabled=True)
    nodes.current.write(SETTING, enabled=enabled)

    def is_selected(parameter: Parameter) -> bool:
        is_comparable = enabled or parameter.route not in DEPENDS_ON_MODE
        return is_comparable and zlib.crc32(f"{parameter} {enabled}".encode()) % one_in == 0

    results = compare_writes(nodes, is_selected)
    print(len(results), "parameters were compared")
    assert {key: problem for key, problem in results.items() if problem and key not in CORRECTED} == {}
    assert len(results) > 700 / one_in


def test_new_parameter_without_a_feature_level_is_found(nodes: NodePair, monkeypatch: pytest.MonkeyPatch) -> None:
    parameter = Parameter("auth/token/roles/sample", "allowed_entity_aliases")
    monkeypatch.setattr(nodes, "new_parameters", lambda: {parameter})
    assert [write.parameter for write in nodes.writes(parameter.__eq__)] == [parameter]
    assert find_ungated(nodes) == {parameter}
