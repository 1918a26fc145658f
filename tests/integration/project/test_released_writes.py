"""A write that the last release accepts has the same result today, and a new stored parameter needs a feature level."""

import itertools
import re
import zlib
from collections.abc import Callable, Iterator, Mapping

import pytest
import requests
from support.pytest_plugins.modes import SETTING
from support.released import LAST_RELEASE
from support.released.writes import NodePair, Parameter, Write, node_pair

pytestmark = pytest.mark.slow

EXEMPT: dict[Parameter, str] = {}
"""The new parameters that are not rejected below a feature level, each with the reason why that is safe.

A node of the last release ignores such a parameter, and drops it when it writes the record.
"""

_MANAGED_KEY_ROUTES = (
    *(f"pki/{prefix}/sample" for prefix in ("root/generate", "root/rotate", "intermediate/generate", "keys/generate")),
    *(f"pki/issuers/generate/{kind}/sample" for kind in ("root", "intermediate")),
    "pki/intermediate/cross-sign",
    "ssh/config/ca",
    "ssh/issuers/import",
    "ssh/issuers/import/sample",
)

ACTIONS: dict[Parameter, dict[str, object]] = {
    **{
        Parameter(route, name): {name: "unused"}
        for route in _MANAGED_KEY_ROUTES
        for name in ("managed_key_name", "managed_key_id")
    },
    **{
        Parameter(f"sys/replication/{mode}/secondary/update-primary", "update_primary_addrs"): {
            "update_primary_addrs": ["127.0.0.1:1"],
            **token,
        }
        for mode, token in (("dr", {"dr_operation_token": "unused"}), ("performance", {}))
    },
    Parameter("sys/notifications/config", "proxied_hosts"): {"proxied_hosts": ["hooks.example"]},
    Parameter("sys/notifications/subscriptions/sample", "authorization"): {"authorization": "Bearer a"},
    Parameter("sys/notifications/subscriptions/sample", "remove_authorization"): {"remove_authorization": True},
    **{
        Parameter("sys/managed-keys/pkcs11/sample", name): {"key_label": "sample"}
        for name in [
            "key_label",
            "key_id",
            "allow_generate_key",
            "mechanism",
            "curve",
            "key_bits",
            "any_mount",
            "token_label",
            "library",
            "slot",
            "pin",
            "allow_replace_key",
            "allow_store_key",
            "force_rw_session",
            "max_parallel",
        ]
    },
    Parameter("sys/replication/dr/unsent", "detailed"): {"detailed": True},
    Parameter("sys/replication/dr/unsent", "preview"): {"preview": True},
    Parameter("sys/replication/dr/unsent", "id"): {"id": "0" * 12},
}
"""A request for each new parameter of a route without generated writes: it cannot be read back, or Vault lacks it."""

_SUBSCRIPTION = {
    "url": "https://hooks.example/a",
    "ca_cert": "unused",
    "format": "slack",
    "types": ["kv-v2/*"],
    "paths": ["secret/*"],
    "paused": True,
}

LEVEL_7_ACTIONS: dict[Parameter, dict[str, object]] = {
    Parameter("sys/notifications/config", "allowed_hosts"): {"allowed_hosts": ["hooks.example"]},
    Parameter("sys/notifications/config", "allowed_networks"): {"allowed_networks": ["10.0.0.0/8"]},
    **{
        Parameter("sys/notifications/subscriptions/sample", name): {name: value}
        for name, value in _SUBSCRIPTION.items()
    },
}
"""The same for the parameters that 0.8.0 added."""

LEVEL_6_ACTIONS: dict[Parameter, dict[str, object]] = {
    Parameter("transform/template/sample", "force"): {"force": True},
    Parameter("transform/transformation/sample", "force"): {"force": True},
    Parameter("transform/transformations/fpe/sample", "force"): {"force": True},
    Parameter("transform/transformation/sample", "decode_only"): {"decode_only": True},
    Parameter("transform/transformations/fpe/sample", "decode_only"): {"decode_only": True},
    Parameter("transform/transformations/tokenization/sample", "decode_only"): {"decode_only": True},
    Parameter("pki/issuer/sample/revoke", "reason"): {"reason": "superseded"},
    Parameter("sys/replication/dr/unsent", "recover_as"): {"recover_as": "other"},
    Parameter("sys/restore-repair/apply", "adopt_keys"): {"adopt_keys": True},
    Parameter("sys/restore-repair/apply", "recover_as"): {"recover_as": "other"},
    Parameter("sys/restore-repair/apply", "retire_revived"): {"retire_revived": True},
    Parameter("sys/auth/sample", "local_aliases"): {"local_aliases": True},
    Parameter("sys/mounts/sample", "local_aliases"): {"local_aliases": True},
    Parameter(SETTING, "omit_unset"): {"enabled": True, "omit_unset": True},
    Parameter("pki/key/sample", "enabled"): {"enabled": True},
    Parameter("pki/revoke", "reason"): {"reason": "superseded"},
    Parameter("pki/revoke-with-key", "reason"): {"reason": "superseded", "private_key": "unused"},
}
"""The same for the parameters that 0.7.0 added."""

CORRECTED: dict[Parameter, str] = {
    Parameter("pki/config/acme", "eab_policy"): "an empty value no longer replaces always-required",
}
"""The parameters whose result differs from the last release's, each with the correction that the change log names."""

_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


@pytest.fixture(scope="module")
def nodes() -> Iterator[NodePair]:
    with node_pair(LAST_RELEASE) as pair:
        yield pair


def find_ungated(nodes: NodePair, bodies: Mapping[Parameter, dict[str, object]] = ACTIONS) -> set[Parameter]:
    """Return the new parameters, except those whose write is rejected for the cluster's feature level."""
    new = nodes.new_parameters()
    gated = set()
    actions = (Write(parameter, parameter.route, "", [body]) for parameter, body in bodies.items())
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
        for body in write.bodies:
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
    assert all(response.ok for response in nodes.send("POST", SETTING, {"enabled": enabled}))
    results = compare_writes(nodes, lambda parameter: zlib.crc32(f"{parameter} {enabled}".encode()) % one_in == 0)
    print(len(results), "parameters were compared")
    assert {key: problem for key, problem in results.items() if problem and key not in CORRECTED} == {}
    assert len(results) > 700 / one_in


@pytest.mark.exhaustive
def test_parameters_that_0_7_0_lacks_are_rejected_at_its_level() -> None:
    with node_pair("0.7.0") as nodes:
        assert LEVEL_7_ACTIONS.keys() <= nodes.new_parameters()
        assert find_ungated(nodes, LEVEL_7_ACTIONS | ACTIONS) == set(EXEMPT)


@pytest.mark.exhaustive
def test_parameters_that_0_6_0_lacks_are_rejected_at_its_level() -> None:
    with node_pair("0.6.0") as nodes:
        assert LEVEL_6_ACTIONS.keys() <= nodes.new_parameters()
        assert find_ungated(nodes, LEVEL_6_ACTIONS | LEVEL_7_ACTIONS | ACTIONS) == set(EXEMPT)


@pytest.mark.exhaustive
def test_checks_find_the_known_changes_since_0_3_0() -> None:
    with node_pair("0.3.0") as nodes:
        ungated = find_ungated(nodes)
        assert Parameter("auth/token/roles/sample", "allowed_entity_aliases") in nodes.new_parameters() - ungated
        assert Parameter("sys/config/ui/headers/sample", "values") in nodes.new_parameters()
        assert Parameter("sys/mounts/sample", "force_no_cache") in ungated
        results = compare_writes(nodes, lambda parameter: parameter == Parameter("auth/azure/config", "tenant_id"))
        assert "status 204 instead of 200" in results.pop(Parameter("auth/azure/config", "tenant_id"))
        assert Parameter("sys/mounts/sample", "force_no_cache") in results
        assert not any(results.values()), "a valid parameter that 0.3.0 ignored is still accepted"
