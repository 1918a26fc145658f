"""Finds the capabilities that each operation needs in Vault and in Holdfast, by sending it with restricted tokens.

The requests reach every engine, including those with default endpoints, so this runs as a program in a network
namespace that has only loopback. It prints the results as JSON.
"""

import contextlib
import itertools
import json
import socket
import subprocess
import sys
import tempfile
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from support.processes.http_node import Node
from support.pytest_plugins.prerequisites import require
from support.vault.openapi import CAPTURE, NOT_IN_VAULT, Operation, operations
from support.vault.vault_snapshots import Api, raft_vault

CAPABILITIES = ("read", "list", "update", "create", "patch", "delete")
_LIKELY = {"GET": ["read"], "LIST": ["list"], "POST": ["update", "create"], "PATCH": ["patch"], "DELETE": ["delete"]}
_DISRUPTIVE = {"sys/seal", "sys/step-down"}
"""These are sent only with tokens that lack sudo, because they would stop the server."""
_NOT_SENT = ("auth/token/revoke-self", "sys/monitor", "sys/replication/")
"""Prefixes. The first would revoke the probing tokens, and the second never ends. The third would turn the node into a
secondary, and is only a stub in this Vault."""
_LDAP = {"url": "ldap://127.0.0.1:1", "binddn": "cn=admin", "bindpass": "secret"}
_OBJECTS: dict[str, dict[str, Any]] = {
    "auth/aws/config/client": {"max_retries": 0},
    "auth/aws/config/sts/123456789012": {"sts_role": "arn:aws:iam::123456789012:role/a"},
    "auth/azure/config": {"tenant_id": "00000000-0000-0000-0000-000000000000", "resource": "https://a.example.com"},
    "auth/github/map/teams/a": {"value": "a"},
    "auth/github/map/users/a": {"value": "a"},
    "auth/radius/config": {"host": "127.0.0.1", "secret": "secret"},
    "auth/radius/users/a": {"policies": "a"},
    "auth/userpass/users/a": {"password": "secret-password"},
    "auth/approle/role/a": {},
    "auth/token/roles/a": {},
    "aws/config/root": {"access_key": "A" * 20, "secret_key": "a" * 40},
    "database/config/a": {
        "plugin_name": "postgresql-database-plugin",
        "connection_url": "postgresql://127.0.0.1:1/a",
        "verify_connection": False,
    },
    "database/roles/a": {"db_name": "a", "creation_statements": "SELECT 1"},
    **{f"identity/oidc/{kind}/a": {} for kind in ("assignment", "key", "client", "provider", "scope")},
    "identity/oidc/role/a": {"key": "a"},
    "kubernetes/roles/a": {"allowed_kubernetes_namespaces": "*", "service_account_name": "a"},
    "ldap/config": _LDAP,
    "ldap/role/a": dict.fromkeys(("creation_ldif", "deletion_ldif"), "dn: cn={{.Username}}\nchangetype: delete\n"),
    "sys/policies/acl/a": {"policy": "# empty"},
    "sys/quotas/rate-limit/a": {"rate": 100_000},
    "transit/keys/a": {},
}
"""Objects that can be created without an external service, so that a write to an existing object is compared too."""
_CAPTURES = {"exported": "internal", "type": "internal"}

Needs = dict[str, list[list[str]]]
"""By request: the capability sets that Holdfast accepts, and those that Vault accepts."""


def sweep(*options: str) -> Needs:
    """Run this program in its own network namespace. options: see `main`."""
    isolated = [require("unshare"), "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    command = [*isolated, sys.executable, "-m", __name__, *options]
    done = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


class _Prober:
    """One server, with a token for each capability, with and without sudo. exact: a rule names only the path."""

    def __init__(self, api: Api, *, exact: bool) -> None:
        self._api, self._exact = api, exact
        self._tokens: dict[str, str] = {}
        for name in (*CAPABILITIES, *(f"{capability}-sudo" for capability in CAPABILITIES)):
            self._write_policy(name, "*")
            created = api.write("auth/token/create", policies=[name], no_default_policy=True, no_parent=True)
            self._tokens[name] = created["auth"]["client_token"]

    def _write_policy(self, name: str, pattern: str) -> None:
        rule = f'path "{pattern}" {{ capabilities = {json.dumps(name.split("-"))} }}'
        self._api.write(f"sys/policies/acl/{name}", policy=rule)

    def accepted(self, method: str, path: str, capabilities: list[str]) -> list[str]:
        """Return the capabilities that are not denied. Each is tried with sudo only if it is denied without."""
        suffixes = [""] if path in _DISRUPTIVE else ["", "-sudo"]
        tried = (
            (one + suffix for suffix in suffixes if self._allows(one + suffix, method, path)) for one in capabilities
        )
        return [name for names in tried for name in itertools.islice(names, 1)]

    def _allows(self, name: str, method: str, path: str) -> bool:
        if self._exact:
            self._write_policy(name, path)
        headers = {"Content-Type": "application/merge-patch+json"} if method == "PATCH" else {}
        body = {} if method in ("POST", "PATCH") else None
        return self._api.request(method, path, body, token=self._tokens[name], headers=headers).status_code != 403


def _mount_everything(ours: Api, vault: Api) -> None:
    catalog = ours.read("sys/plugins/catalog")
    for api in (ours, vault):
        for name in set(catalog["secret"]) - NOT_IN_VAULT:
            api.write(f"sys/mounts/{name}", type=name, options={"version": "1"} if name == "kv" else {})
        for name in set(catalog["auth"]) - {"token"}:
            api.write(f"sys/auth/{name}", type=name)
        # Repeated logins would lock out a user, whose 403 looks like a missing capability.
        api.write("sys/auth/userpass/tune", user_lockout_config={"lockout_disable": True})
        if "secret/" not in api.read("sys/mounts"):
            api.write("sys/mounts/secret", type="kv", options={"version": "2"})


def _shared_operations(ours: Api, vault: Api) -> Iterator[Operation]:
    """Yield the operations of Vault that Holdfast serves."""
    own, theirs = (list(operations(api.call("GET", "sys/internal/specs/openapi"))) for api in (ours, vault))
    for other in sorted(theirs, key=lambda one: (one.path, one.verb)):
        candidates = (one for one in own if one.path[:3] == other.path[:3])
        if not other.path.startswith(_NOT_SENT) and any(one.serves(other) for one in candidates):
            yield other


def _is_in_sample(path: str) -> bool:
    return path.startswith(("sys/storage/", "database/")) or zlib.crc32(path.encode()) % 8 == 0


def main(options: list[str]) -> None:
    """Compare both products. Each operation is sent with the capabilities that suit its method.

    options: "sample" sends a fixed part of the operations. "exhaustive" tries every capability, with rules that name
        only the path.
    """
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "run this in a new network namespace"
    subprocess.run([require("ip"), "link", "set", "lo", "up"], check=True)
    exhaustive, needs = "exhaustive" in options, Needs()
    with (
        tempfile.TemporaryDirectory() as folder,
        Node(Path(folder) / "node", vault_mode=False) as node,
        raft_vault() as vault,
    ):
        node.write("sys/config/vault-mode", enabled=True)
        with contextlib.closing(Api(f"https://127.0.0.1:{node.port}", node.token, Path(node.ca))) as ours:
            _mount_everything(ours, vault)
            probers = [_Prober(api, exact=exhaustive) for api in (ours, vault)]
            for number, operation in enumerate(_shared_operations(ours, vault)):
                if "sample" in options and not _is_in_sample(operation.path):
                    continue
                method = "LIST" if operation.lists_only else operation.verb.upper()
                path = CAPTURE.sub(lambda found, n=number: _CAPTURES.get(found[0][1:-1], f"n{n}"), operation.path)
                tried = list(CAPABILITIES) if exhaustive else _LIKELY[method]
                needs[f"{method} {operation.path}"] = [prober.accepted(method, path, tried) for prober in probers]
            for path, body in _OBJECTS.items():
                for api in (ours, vault):
                    api.call("POST", path, body)
                needs[f"POST {path}, existing"] = [prober.accepted("POST", path, _LIKELY["POST"]) for prober in probers]
    json.dump(needs, sys.stdout)


if __name__ == "__main__":
    main(sys.argv[1:])
