"""An empty value anywhere in a policy rule is rejected, grants nothing more, or causes a warning.

It also grants no more than it does on Vault, if Vault accepts the policy.
"""

import json
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from support.differential import Servers
from support.differential.session import Server
from support.inputs.empty_values import BLANK, EMPTY, find_locations, format_location, replaced

from holdfast.common.policy_outline import LIST_FILTER_KEY
from holdfast.core.policy.rules import _RULE_KEYS

POLICY = "sys/policies/acl/empty-values"
MOUNT = "empty-values"
ALL = ["create", "read", "update", "list"]
APPROVAL = {"controlled_capabilities": ["update"], "identity": {"group_names": ["ops"], "approvals": 1}}

IN_VAULT: dict[str, Any] = {
    "capabilities": ["deny"],
    "policy": "deny",
    "allowed_parameters": {"size": ["small"]},
    "denied_parameters": {"size": ["large"]},
    "required_parameters": ["size"],
    "min_wrapping_ttl": "10m",
    "max_wrapping_ttl": "10m",
}
RESTRICTIONS = IN_VAULT | {
    "bound_cidrs": ["192.0.2.0/24"],
    "allowed_times": [f"{datetime.now(UTC) + timedelta(days=3):%a} 00:00-00:01"],
    "mfa_methods": ["phone"],
    "control_group": {"ttl": "1h", "factor": {"ops": APPROVAL}},
    LIST_FILTER_KEY: "{{ .path }}../{{ .key }}",
}
"""A value for each key of a rule that denies one of the probes."""

NO_RESTRICTIONS = {"comment", "subscribe_event_types"}
SAMPLED = ("denied_parameters", "min_wrapping_ttl")

CLEARING = {"allowed_parameters.size=[]", "required_parameters=[]", "denied_parameters.size[0]=[]"}
"""The empty lists to which the manual gives a meaning."""

WIDER_THAN_VAULT = {"denied_parameters": {"denied_parameters.size[0]=[]"}}
"""`[[]]` denies only the empty list. In a JSON policy, Vault denies other values too."""

PROBES = {
    "a write without size": ("POST", "item", {"color": "red"}, {}),
    "a small write": ("POST", "item", {"size": "small"}, {}),
    "a large write": ("POST", "item", {"size": "large"}, {}),
    "a read wrapped for 1m": ("GET", "item", None, {"X-Vault-Wrap-TTL": "1m"}),
    "a read wrapped for 1h": ("GET", "item", None, {"X-Vault-Wrap-TTL": "1h"}),
    "a list": ("LIST", "", None, {}),
}


class Subject:
    """A token on one server, whose only policy the test replaces."""

    def __init__(self, server: Server) -> None:
        self.server = server
        server.send("POST", f"sys/mounts/{MOUNT}", {"type": "kv"})
        server.send("POST", f"{MOUNT}/item", {"size": "small"})
        settings = {"policies": [POLICY.rpartition("/")[2]], "no_default_policy": True}
        self.token = server.send("POST", "auth/token/create", settings).body["auth"]["client_token"]

    def find_rights(self, policy: str) -> set[str] | None:
        """Return the probes that a policy allows, or None if it is rejected."""
        status = self.server.send("POST", POLICY, {"policy": policy}).status
        if status >= 400:
            return None
        rights = set()
        for name, (method, path, body, headers) in PROBES.items():
            response = self.server.send(method, f"{MOUNT}/{path}", body, headers | {"X-Vault-Token": self.token})
            # A write that awaits approval has status 200, and a list may have no entry left.
            if response.status == (204 if body else 200) and (method != "LIST" or has_keys(response.body)):
                rights.add(name)
        return rights

    def has_warning(self, policy: str) -> bool:
        problems = self.server.send("POST", "sys/policy-validate", {"policy": policy}).body["data"]["problems"]
        return any("empty" in problem["message"] for problem in problems)


def has_keys(body: dict[str, Any]) -> bool:
    return bool((body.get("data") or {}).get("keys"))


@pytest.fixture
def subjects(servers: Servers) -> Iterator[tuple[Subject, Subject]]:
    """Holdfast and Vault."""
    ours, vault = servers.all[:2]
    yield Subject(ours), Subject(vault)
    for server in (ours, vault):
        server.send("DELETE", POLICY)
        server.send("DELETE", f"sys/mounts/{MOUNT}")


def render(restriction: dict[str, Any], path: str = f"{MOUNT}/*") -> str:
    """Return a policy in which a restricted rule overrides a broad one."""
    return json.dumps({"path": {f"{MOUNT}*": {"capabilities": ALL}, path: {"capabilities": ALL} | restriction}})


def vary(restriction: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the name and the text of each policy with one empty value, parameter name or path."""
    for location in find_locations(restriction):
        for value in (*EMPTY, *BLANK, []):
            yield f"{format_location(location)}={json.dumps(value)}", render(replaced(restriction, location, value))
    for blank in ("", " ", ","):
        yield f"path={blank!r}", render(restriction, blank)
        yield f"segment={blank!r}", render(restriction, f"{MOUNT}/{blank}/*")
        if '"size"' in (text := render(restriction)):
            yield f"name={blank!r}", text.replace('"size"', json.dumps(blank))


def test_every_key_of_a_rule_has_a_case() -> None:
    assert RESTRICTIONS.keys() | NO_RESTRICTIONS == _RULE_KEYS


@pytest.mark.parametrize(
    "key", [pytest.param(key, marks=() if key in SAMPLED else pytest.mark.exhaustive) for key in RESTRICTIONS]
)
def test_empty_value_drops_no_restriction_silently(key: str, subjects: tuple[Subject, Subject]) -> None:
    ours, vault = subjects
    restriction = {key: RESTRICTIONS[key]}
    allowed = ours.find_rights(render(restriction))
    assert allowed is not None
    assert allowed < PROBES.keys()
    assert ours.find_rights(render({})) == PROBES.keys()
    silent, wider_than_vault = {}, {}
    for case, policy in vary(restriction):
        gained = (ours.find_rights(policy) or set()) - allowed
        if gained and case not in CLEARING and not ours.has_warning(policy):
            silent[case] = gained
        on_vault = vault.find_rights(policy) if gained and key in IN_VAULT else None
        if on_vault is not None and gained - on_vault:
            wider_than_vault[case] = gained - on_vault
    assert not silent
    assert wider_than_vault.keys() == WIDER_THAN_VAULT.get(key, set()), wider_than_vault
