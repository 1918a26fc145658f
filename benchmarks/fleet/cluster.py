"""A started Holdfast or Vault cluster that is set up and measured through Vault's HTTP API only."""

import http.client
import json
import time
from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import Any

from holdfast.benchmarks.load import run_closed_loop
from holdfast.benchmarks.servers.contract import ServerError, UnsupportedFeature
from holdfast.benchmarks.servers.fixtures import prepare
from holdfast.benchmarks.servers.holdfast import StartedHoldfast
from holdfast.benchmarks.servers.http_calls import HttpCalls
from holdfast.benchmarks.servers.started_vault import StartedVault
from holdfast.benchmarks.wire.contract import WRONG, Call, Connection
from holdfast.benchmarks.wire.http1 import Http1Connection
from holdfast.benchmarks.wire.http2 import Http2Connection
from holdfast.benchmarks.wire.tls import context
from holdfast.client import ClientConfig

KEY_EXCHANGE = "prime256v1"
"""P-256 costs about as much as the usual default, X25519. A machine's OpenSSL configuration may prefer a slower one."""

KINDS = ("holdfast", "workers", "vault")

_SETUP_IN_FLIGHT = 128
_SETUP_ATTEMPTS = 6
_ELECTION_S = 60.0
_CATCH_UP_S = 600.0
_DOWNLOAD_S = 600.0


def build_request(path: str, token: str, body: dict[str, Any] | None = None, expected: str = "") -> Call:
    """Build a POST, or a GET if there is no body. A correct response contains the text `expected`."""
    text = expected.encode()
    return Call(
        f"/v1/{path}".encode(),
        ((b"x-vault-token", token.encode()),) if token else (),
        b"" if body is None else json.dumps(body).encode(),
        lambda response: "" if text in response else WRONG,
        method=b"GET" if body is None else b"POST",
    )


class HttpCluster:
    """The `Server` and the `Admin` for a started cluster, over HTTP/1.1."""

    def __init__(self, started: StartedHoldfast | StartedVault) -> None:
        self.started = started
        self.name = started.name
        self.kind = _classify(started)
        self.root_token = started.root_token
        self.addresses = started.cluster.addresses
        self._http1 = context(started.cluster.ca_file, "http/1.1")
        self._http2 = context(started.cluster.ca_file, "h2")
        for tls in (self._http1, self._http2):
            tls.set_ecdh_curve(KEY_EXCHANGE)
        self.access = prepare(self)
        self.calls = HttpCalls(self.access)

    def pids(self) -> Sequence[int]:
        return self.started.pids()

    def connect(self, count: int, concurrency: int) -> list[Connection]:
        return self.connect_to([self.find_leader()], max(count, concurrency))

    def connect_everywhere(self, count: int) -> list[Connection]:
        return self.connect_to(self.addresses, count)

    def connect_to(self, addresses: Sequence[str], count: int) -> list[Connection]:
        """Open `count` connections, spread over the given nodes."""
        return [Http1Connection(addresses[number % len(addresses)], self._http1) for number in range(count)]

    def connect_http2(self, count: int) -> list[Connection]:
        """Open HTTP/2 connections to the leader."""
        leader = self.find_leader()
        return [Http2Connection(leader, self._http2) for _ in range(count)]

    def sdk(self) -> ClientConfig:
        raise UnsupportedFeature("Python SDK in this benchmark")

    def close(self) -> None:
        """Stop the nodes."""
        self.started.close()

    def write(self, path: str, data: dict[str, Any]) -> dict[str, Any]:
        return _decode(self.send_all([build_request(path, self.root_token, data)])[0])

    def read(self, path: str) -> dict[str, Any]:
        return _decode(self.send_all([build_request(path, self.root_token)])[0])

    def download(self, path: str, address: str) -> int:
        """Read a large response with the root token, discard it, and return its size. Raises ServerError."""
        with closing(http.client.HTTPSConnection(address, context=self._http1, timeout=_DOWNLOAD_S)) as connection:
            try:
                connection.request("GET", f"/v1/{path}", headers={"X-Vault-Token": self.root_token})
                response = connection.getresponse()
                size = sum(map(len, iter(partial(response.read, 1 << 20), b"")))
            except (OSError, http.client.HTTPException) as error:
                raise ServerError(f"the download of {path} from {self.name} failed: {error}") from error
        if response.status != http.client.OK:
            raise ServerError(f"{self.name} returned HTTP status {response.status} for {path}")
        return size

    def find_leader(self) -> str:
        """Return the leader's address, after waiting for an election if necessary. Raises ServerError."""
        deadline = time.monotonic() + _ELECTION_S
        while time.monotonic() < deadline:
            for address in self.addresses:
                if _decode(self.send_all([build_request("sys/leader", "")], address)[0]).get("is_self"):
                    return address
            time.sleep(0.1)
        raise ServerError(f"{self.name} had no leader for {_ELECTION_S:.0f} s")

    def wait_for_voters(self) -> None:
        """Wait until every node has caught up and become a voter. Raises ServerError."""
        deadline = time.monotonic() + _CATCH_UP_S
        while time.monotonic() < deadline:
            servers = self.read("sys/storage/raft/configuration")["data"]["config"]["servers"]
            if sum(server["voter"] for server in servers) == len(self.addresses):
                return
            time.sleep(0.5)
        raise ServerError(f"some nodes of {self.name} did not become voters within {_CATCH_UP_S:.0f} s")

    def read_version(self) -> str:
        """Return Vault's version, or "" for Holdfast, which a commit identifies."""
        return str(self.read("sys/seal-status")["version"]) if isinstance(self.started, StartedVault) else ""

    def read_term(self) -> int:
        """Return the Raft term, which every election increases."""
        servers = self.read("sys/storage/raft/autopilot/state")["data"]["servers"]
        return max(int(server["last_term"]) for server in servers.values())

    def send_all(self, calls: Sequence[Call], address: str = "") -> list[bytes]:
        """Send setup requests, by default to the leader, and return their responses in order.

        Failed requests are retried at a lower concurrency. Raises ServerError if they keep failing.
        """
        responses: dict[int, bytes] = {}
        failures: dict[str, int] = {}
        for attempt in range(_SETUP_ATTEMPTS):
            missing = [number for number in range(len(calls)) if number not in responses]
            if not missing:
                break
            in_flight = min(len(missing), _SETUP_IN_FLIGHT >> attempt)
            connections = self.connect_to([address or self.find_leader()], in_flight)
            pending = (replace(calls[n], patient=True, then=partial(responses.__setitem__, n)) for n in missing)
            try:
                failures = run_closed_loop(connections, pending, in_flight).failures
            finally:
                for connection in connections:
                    connection.close()
        if len(responses) < len(calls):
            raise ServerError(f"{self.name} rejected requests such as {calls[0].path.decode()}: {dict(failures)}")
        return [responses[number] for number in range(len(calls))]


def _classify(started: StartedHoldfast | StartedVault) -> str:
    """Return the kind of cluster, which decides the workloads that it runs."""
    if isinstance(started, StartedVault):
        return "vault"
    return "workers" if started.workers else "holdfast"


def _decode(response: bytes) -> dict[str, Any]:
    return dict(json.loads(response or b"{}"))
