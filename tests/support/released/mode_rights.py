"""Uses the two clusters of `tests/released/data-461d4f2c.tar.gz` whose policies and token roles depend on Vault mode.

Each request below was sent to both clusters when the archive was written, and `facts.json` names those that 0.9.0
denied. Defaults may change, but a stored cluster must grant nothing that it denied.
"""

from pathlib import Path
from typing import Any, NamedTuple

from support.processes.http_node import Node

from holdfast.client import Client, ClientConfig, errors


class _Request(NamedTuple):
    token: str
    """The token's name in `facts.json`, which is that of its policy, except for `login`."""
    operation: str
    path: str
    """`{api}` keeps apart the objects that the two APIs create."""
    body: dict[str, Any] | None = None


_SECRETS = ("open", "a/top", "a/b/deep", "c/top", "c/d/deep", "teams/x/y/db", "teams/z/db")
_METHODS = {"read": "GET", "list": "LIST", "write": "POST"}
_HOUR = {"ttl": "1h"}
_BATCH = _HOUR | {"type": "batch"}
_NEW_OBJECTS = {
    "new policy": ("sys/policies/acl", {"policy": 'path "secret/data/open" { capabilities = ["read"] }'}),
    "new mount": ("sys/mounts", {"type": "kv"}),
    "new assignment": ("identity/oidc/assignment", {"entity_ids": []}),
}
_REQUESTS = {
    "sudo: key status": _Request("no-sudo", "read", "sys/key-status"),
    "sudo: members": _Request("no-sudo", "read", "sys/storage/raft/configuration"),
    "sudo: autopilot": _Request("no-sudo", "read", "sys/storage/raft/autopilot/configuration"),
    "sudo: key rotation": _Request("no-sudo", "read", "sys/rotate/config"),
    "sudo: catalog": _Request("no-sudo", "read", "sys/plugins/catalog/secret/kv"),
    "sudo: orphan": _Request("no-sudo", "write", "auth/token/create-orphan", _HOUR),
    **{
        f"{token}: {name}": _Request(token, "write", f"{path}/{token}-{{api}}", body)
        for token in ("creator", "updater")
        for name, (path, body) in _NEW_OBJECTS.items()
    },
    "lists: a denied folder": _Request("lister", "list", "secret/metadata/a/b/"),
    "lists: a folder in a denied one": _Request("lister", "list", "secret/metadata/c/d/"),
    "lists: a secret in a denied folder": _Request("lister", "read", "secret/data/a/b/deep"),
    "templates: a grant": _Request("team", "read", "secret/data/teams/x/y/db"),
    "templates: another team": _Request("team", "read", "secret/data/teams/z/db"),
    "templates: a deny": _Request("other-teams", "read", "secret/data/teams/x/y/db"),
    "letter case": _Request("capitals", "read", "auth/approle/role/Billing"),
    "token roles: another type": _Request("issuer", "write", "auth/token/create/service", _BATCH),
    "token roles: a batch token without the period": _Request("issuer", "write", "auth/token/create/periodic", _BATCH),
    "token roles: default is disallowed": _Request("issuer", "write", "auth/token/create/no-default", _HOUR),
    "renewal: the role has other policies": _Request(
        "login", "write", "auth/token/renew-self", {"increment": "87000h"}
    ),
}


def _get_status(
    node: Node, token: str, path: str, method: str = "GET", body: Any = None, source: str = "127.0.0.1"
) -> int:
    return node.http(method, f"/v1/{path}", body, headers={"X-Vault-Token": token} if token else {}, source=source)[0]


def _list_denied_over_http(node: Node, tokens: dict[str, str]) -> set[str]:
    statuses = {
        name: _get_status(node, tokens[token], path.format(api="http"), _METHODS[operation], body)
        for name, (token, operation, path, body) in _REQUESTS.items()
    }
    child = node.ok("POST", "/v1/auth/token/create/plain", _HOUR, headers={"X-Vault-Token": tokens["bound"]})
    statuses["token roles: outside the creator's network"] = _get_status(
        node, child["client_token"], "secret/data/open", source="127.0.8.9"
    )
    statuses["sudo: snapshot"] = _get_status(node, tokens["no-sudo"], "sys/storage/raft/snapshot")
    statuses["mounts without a token"] = _get_status(node, "", "sys/internal/ui/mounts")
    assert set(statuses.values()) <= {200, 204, 400, 403}, statuses
    return {name for name, status in statuses.items() if status >= 400}


def _list_denied_over_grpc(node: Node, tokens: dict[str, str]) -> set[str]:
    denied = set()
    for name, (token, operation, path, body) in _REQUESTS.items():
        config = ClientConfig(addresses=(f"127.0.0.1:{node.port}",), ca_file=Path(node.ca), token=tokens[token])
        with Client(config) as client:
            try:
                getattr(client.logical, operation)(path.format(api="grpc"), *([] if body is None else [body]))
            except errors.PermissionDenied, errors.InvalidArgument, errors.FailedPrecondition:
                denied.add(name)
    return denied


def check(node: Node, facts: dict[str, Any]) -> None:
    for path in _SECRETS:
        assert node.read(f"secret/data/{path}")["data"] == {"v": path}
    tokens = facts["tokens"]
    for name, token in tokens.items():  # a lost token or policy would deny everything
        assert _get_status(node, token, "secret/data/open") == 200, name
    for api, list_denied in (("HTTP", _list_denied_over_http), ("gRPC", _list_denied_over_grpc)):
        granted = set(facts["denied"][api]) - list_denied(node, tokens)
        assert not granted, f"{api} allows what 0.9.0 denied: {sorted(granted)}"
