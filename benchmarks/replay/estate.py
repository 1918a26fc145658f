"""Generates an imported cluster, and the audit log that Vault 1.21 would have written for its clients."""

import hmac
import json
import random
import time
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

from holdfast.client.sync import Client

_SALT = "6f1c1d0e-7a53-4a3c-9d6b-benchmark000"
_WORKLOADS_PER_APPLICATION = 4
_SECRETS_PER_WORKLOAD = 25
_EXPIRED_PER_LIVE_TOKEN = 3
_TOKENS_PER_WORKLOAD = 8

_POLICY = """
path "secret/data/{application}/*" {{ capabilities = ["create", "read", "update"] }}
path "secret/metadata/{application}/*" {{ capabilities = ["list", "read"] }}
path "secret/data/{application}/restricted" {{ capabilities = ["deny"] }}
path "secret/data/own/{{{{identity.entity.name}}}}/*" {{ capabilities = ["read"] }}
path "transit/+/{application}" {{ capabilities = ["update"] }}
"""

_KINDS = {"read": 66, "own": 5, "write": 3, "list": 2, "encrypt": 10, "renew": 6, "lookup": 4, "login": 3, "denied": 1}
"""The percentage of each kind of request."""


@dataclass(frozen=True)
class _Workload:
    name: str
    application: str
    entity_id: str


class Estate:
    """Applications with a policy, a role and a key each. A workload has an entity, its own secrets and many tokens."""

    def __init__(self, client: Client, tokens: int) -> None:
        """Fill a new cluster through the import paths. tokens: the number of tokens that have not expired."""
        self._write, self._tokens = client.logical.write, tokens
        self._rng = random.Random(1)
        self._write("sys/import/begin", {"digest": "0" * 64})
        self._write("sys/import/audit/salt", {"salt": _SALT})
        self._write("sys/mounts/secret", {"type": "kv", "options": {"version": "2"}})
        for path, mount_type in (("mounts/transit", "transit"), ("auth/approle", "approle")):
            self._write(f"sys/{path}", {"type": mount_type})
        self._workloads = [self._add_workload(number) for number in range(-(-tokens // _TOKENS_PER_WORKLOAD))]
        accessor = (client.logical.read("sys/auth").data or {})["approle/"]["accessor"]
        for start in range(0, tokens, 100):
            batch = [self._stored_token(number, accessor) for number in range(start, min(start + 100, tokens))]
            self._write("auth/token/import/tokens", {"tokens": batch})
        self._write("sys/import/finish", {"digest": "0" * 64})

    def _add_workload(self, number: int) -> _Workload:
        name, application = f"workload-{number}", f"app-{number // _WORKLOADS_PER_APPLICATION}"
        if number % _WORKLOADS_PER_APPLICATION == 0:
            self._write(f"sys/policies/acl/{application}", {"policy": _POLICY.format(application=application)})
            self._write(f"auth/approle/role/{application}", {"token_policies": [application], "token_period": "24h"})
            self._write(f"transit/keys/{application}")
        self._write(f"secret/data/{application}/{name}/state", {"data": {"cursor": "0"}})
        return _Workload(name, application, (self._write("identity/entity", {"name": name}).data or {})["id"])

    def _stored_token(self, number: int, mount_accessor: str) -> dict[str, Any]:
        workload, now = self._workloads[number % len(self._workloads)], int(time.time())
        token = {"id": f"hvs.{number:024}", "accessor": f"{number:024}", "policies": [workload.application, "default"]}
        lifetime = {"creation_time": now, "expire_time": now + 86_400, "period": 86_400, "renewable": True}
        login = {"entity_id": workload.entity_id, "meta": {"role_name": workload.application}}
        return {**token, **lifetime, **login, "mount_accessor": mount_accessor, "path": "auth/approle/login"}

    def generate_lines(self, entries: int) -> Iterator[str]:
        """Yield a request entry and a response entry for each request. Each picks its token uniformly at random."""
        began = datetime.now(UTC) - timedelta(days=1)
        for number, kind in enumerate(self._rng.choices(list(_KINDS), list(_KINDS.values()), k=entries // 2)):
            entry = self._entry(kind, self._rng.randrange(self._tokens * (1 + _EXPIRED_PER_LIVE_TOKEN)))
            entry["time"] = (began + timedelta(milliseconds=100 * number)).isoformat().replace("+00:00", "123Z")
            yield json.dumps({**entry, "type": "request"}, separators=(",", ":")) + "\n"
            data = {name: _hash(f"{name}{number}") for name in ("username", "password", "created_time")}
            response = {"data": {"data": data, "metadata": {"version": 1}}, "mount_class": "secret"}
            yield json.dumps({**entry, "response": response, "type": "response"}, separators=(",", ":")) + "\n"

    def _entry(self, kind: str, token: int) -> dict[str, Any]:
        workload = self._workloads[token % len(self._workloads)]
        operation, path, data = self._request(kind, workload)
        accessor, client_token, policies = (
            _hash(f"{token:024}"),
            _hash(f"hvs.{token}"),
            ["default", workload.application],
        )
        granting = [{"type": ""}, {"name": workload.application, "namespace_id": "root", "type": "acl"}]
        auth = {"accessor": accessor, "client_token": client_token, "display_name": "approle", "policies": policies}
        rest = {"entity_id": workload.entity_id, "metadata": {"role_name": workload.application}, "token_ttl": 86_400}
        results = {"allowed": False} if kind == "denied" else {"allowed": True, "granting_policies": granting}
        request = {"client_id": workload.entity_id, "client_token": client_token, "client_token_accessor": accessor}
        request |= {"id": str(uuid.UUID(int=self._rng.getrandbits(128))), "operation": operation, "path": path}
        request |= {"mount_class": "secret", "mount_running_version": "v0.25.0+builtin"}
        request |= {"remote_address": f"10.{token >> 16}.{token >> 8 & 255}.{token & 255}"}
        return {
            "auth": {**auth, **rest, "policy_results": results, "token_policies": policies, "token_type": "service"},
            "request": {**request, "data": data, "headers": {"user-agent": ["Go"]}, "namespace": {"id": "root"}},
            **({"error": "1 error occurred:\n\t* permission denied\n\n"} if kind == "denied" else {}),
        }

    def _request(self, kind: str, workload: _Workload) -> tuple[str, str, dict[str, Any] | None]:
        folder, value = f"{workload.application}/{workload.name}", _hash(str(self._rng.random()))
        secret = f"secret-{self._rng.randrange(_SECRETS_PER_WORKLOAD)}"
        requests: dict[str, tuple[str, str, dict[str, Any] | None]] = {
            "read": ("read", f"secret/data/{folder}/{secret}", None),
            "own": ("read", f"secret/data/own/{workload.name}/{secret}", None),
            "write": ("update", f"secret/data/{folder}/state", {"data": {"cursor": value}}),
            "list": ("list", f"secret/metadata/{folder}/", None),
            "encrypt": ("update", f"transit/encrypt/{workload.application}", {"plaintext": value}),
            "renew": ("update", "auth/token/renew-self", {"increment": _hash("3600")}),
            "lookup": ("read", "auth/token/lookup-self", None),
            "login": ("update", "auth/approle/login", {"role_id": _hash(workload.application), "secret_id": value}),
            "denied": ("read", f"secret/data/{workload.application}/restricted", None),
        }
        return requests[kind]


def _hash(value: str) -> str:
    return "hmac-sha256:" + hmac.digest(_SALT.encode(), value.encode(), "sha256").hex()
