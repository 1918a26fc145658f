"""Three real nodes with workers serve racing requests about a few objects. `make races` runs this for ten minutes."""

import itertools
import json
import os
import random
import re
import ssl
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPSConnection
from typing import Any, NamedTuple

import pytest
from support.processes.running import Running, configured, running_cluster

pytestmark = pytest.mark.slow

DURATION_S = float(os.environ.get("HOLDFAST_RACE_S", "0"))
"""How long the rounds are repeated. Each group of objects gets at least one."""

CLIENTS = 12
REQUESTS_IN_A_ROUND = 20

_FAILURE_EVENT = re.compile(r"worker_failed|work_failed|inconsisten|Traceback|unexpected", re.IGNORECASE)
_NO_ISSUER = b"no default issuer"
"""Issuing after the CA's deletion is rejected with status 500, as in Vault."""


class Call(NamedTuple):
    """A request. `{name}` in its texts stands for that field of the latest response that had it."""

    method: str
    path: str
    body: dict[str, Any] | None = None
    token: str = "{root}"


_ROLE = {"role_id": "app", "bind_secret_id": False, "secret_id_bound_cidrs": "127.0.0.0/8", "token_ttl": "5s"}
_LOGIN = Call("POST", "auth/approle/login", {"role_id": "app"}, token="")
_CA = Call("POST", "pki/root/generate/internal", {"common_name": "Root", "key_type": "ec", "issuer_name": "ca"})
_ISSUE = Call("POST", "pki/issue/web", {"common_name": "web"})
_ENCRYPT = Call("POST", "transit/encrypt/k", {"plaintext": "AAAA"})

SETUP = (
    Call("POST", "secret/config", {"max_versions": 1}),
    Call("POST", "sys/auth/approle", {"type": "approle"}),
    Call("POST", "auth/approle/role/app", _ROLE),
    Call("POST", "sys/mounts/transit", {"type": "transit"}),
    Call("POST", "sys/mounts/pki", {"type": "pki"}),
    Call("POST", "pki/roles/web", {"allow_any_name": True, "key_type": "ec", "ttl": "5s", "generate_lease": True}),
    *(_LOGIN, _CA, _ISSUE, _ENCRYPT),
)

GROUPS = {
    "kv": (
        *[Call("PATCH", "secret/data/a", {"data": {"patched": 1}})] * 6,
        *[Call("POST", "secret/data/a", {"data": {"n": 1}})] * 3,
        Call("POST", "secret/data/a", {"text": "b", "version_id": "4" * 32}),
        Call("GET", "secret/data/a"),
        Call("LIST", "secret/metadata"),
        Call("POST", "sys/kv/move", {"source": "secret/a", "destination": "secret/b"}),
        *(Call("DELETE", f"secret/metadata/{name}") for name in "ab"),
    ),
    "logins": (
        *[_LOGIN] * 5,
        *[Call("POST", "auth/approle/role/app", _ROLE)] * 3,
        *[Call("DELETE", "identity/entity/id/{entity_id}")] * 2,
        Call("DELETE", "auth/approle/role/app"),
        Call("POST", "identity/group/name/g", {"member_entity_ids": "{entity_id}", "policies": "default"}),
        Call("DELETE", "identity/group/name/g"),
        Call("GET", "auth/token/lookup-self", token="{client_token}"),
        Call("POST", "auth/token/renew-self", token="{client_token}"),
        Call("POST", "auth/token/revoke-self", token="{client_token}"),
    ),
    "transit": (
        *[_ENCRYPT] * 3,
        Call("POST", "transit/decrypt/k", {"ciphertext": "{ciphertext}"}),
        Call("POST", "transit/rewrap/k", {"ciphertext": "{ciphertext}"}),
        Call("POST", "transit/keys/k/rotate"),
        Call("POST", "transit/keys/k/config", {"deletion_allowed": True}),
        Call("DELETE", "transit/keys/k"),
    ),
    "pki": (
        *[_ISSUE] * 5,
        *[_CA] * 3,
        Call("POST", "pki/revoke", {"serial_number": "{serial_number}"}),
        Call("POST", "pki/tidy", {"tidy_cert_store": True, "tidy_revoked_certs": True, "safety_buffer": "1s"}),
        Call("GET", "pki/crl"),
        Call("DELETE", "pki/root"),
    ),
}


class Clients:
    def __init__(self, running: Running) -> None:
        self._addresses = running.cluster.addresses
        self._tls = ssl.create_default_context(cafile=running.cluster.ca_file)
        self._fields: dict[str, Any] = {"root": running.token}

    def send(self, client: int, calls: Sequence[Call]) -> list[int]:
        """Return the status of each call. They share a new connection, which any process of the node may accept."""
        address = self._addresses[client % len(self._addresses)]
        with closing(HTTPSConnection(address, context=self._tls, timeout=120)) as connection:
            return [self._send(connection, call) for call in calls]

    def _send(self, connection: HTTPSConnection, call: Call) -> int:
        headers = {"X-Vault-Token": self._fill(call.token)}
        if call.method == "PATCH":
            headers["Content-Type"] = "application/merge-patch+json"
        body = call.body and json.dumps({name: self._fill(value) for name, value in call.body.items()})
        connection.request(call.method, f"/v1/{self._fill(call.path)}", body, headers)
        response = connection.getresponse()
        content = response.read()
        assert response.status != 500 or _NO_ISSUER in content, f"{call}: {content!r}"
        if response.status == 200 and call.method == "POST":
            document = json.loads(content)
            self._fields |= document["auth"] or document["data"] or {}
        return response.status

    def _fill(self, value: Any) -> Any:
        return value.format_map(self._fields) if isinstance(value, str) else value


def rounds() -> Iterator[str]:
    end_s = time.monotonic() + DURATION_S
    yield from GROUPS
    yield from itertools.takewhile(lambda _group: time.monotonic() < end_s, itertools.cycle(GROUPS))


@pytest.mark.timeout(DURATION_S + 300)
def test_racing_requests_cause_no_exit_and_no_internal_error() -> None:
    rng = random.Random(0)
    statuses = {group: Counter[int]() for group in GROUPS}
    with running_cluster(3, configured(workers=1)) as running, ThreadPoolExecutor(CLIENTS) as threads:
        running.cluster.wait_for_workers()
        nodes = running.cluster.nodes
        workers = [node.worker_pids for node in nodes]
        clients = Clients(running)
        assert all(workers)
        assert set(clients.send(0, SETUP)) <= {200, 204}
        for group in rounds():
            calls = [rng.choices(GROUPS[group], k=REQUESTS_IN_A_ROUND) for _ in range(CLIENTS)]
            statuses[group].update(itertools.chain(*threads.map(clients.send, range(CLIENTS), calls)))
        print(f"{sum(counts.total() for counts in statuses.values())} requests: {statuses}")
        assert all(node.running for node in nodes)
        assert [node.worker_pids for node in nodes] == workers
        lines = [line for node in nodes for line in node.log_file.read_text().splitlines()]
        assert not list(filter(_FAILURE_EVENT.search, lines))
    assert all(counts[200] for counts in statuses.values())
