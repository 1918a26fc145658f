"""The soak's load. Everything that it creates is overwritten, deleted or expires, so the live data stays constant."""

import contextlib
import http.client
import json
import socket
import ssl
import struct
from collections.abc import Callable, Iterator
from typing import Any

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode
from holdfast.client.watch import QUIET

TTL = "60s"
TIMEOUT_S = 60.0
NAMES = 10
"""The number of secrets and users that the load cycles through."""

_POLICY = 'path "secret/*" { capabilities = ["create", "read", "update", "delete", "list"] }'
_HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


class RequestFailed(Exception):
    """A request of the load got an unexpected response."""


class Workload:
    """Runs numbered rounds, each on the next node, so that the leader and the followers all serve clients."""

    def __init__(self, cluster: LocalCluster, root_token: str) -> None:
        self._cluster = cluster
        self._root_token = root_token
        self._tls = ssl.create_default_context(cafile=cluster.ca_file)
        self._node: LocalNode = cluster.nodes[0]
        self._connection = self._new_connection()

    def prepare(self) -> None:
        """Enable and configure the audit device, the auth methods and the engines."""
        self._post("sys/audit/file", type="file", options={"file_path": f"{self._cluster.directory}/{{node_id}}.audit"})
        self._post("sys/policies/acl/app", policy=_POLICY)
        self._post("secret/config", max_versions=3)
        self._post("sys/auth/approle", type="approle")
        self._post("auth/approle/role/app", token_policies="app", token_ttl=TTL, secret_id_ttl=TTL)
        self._post("auth/approle/role/app/role-id", role_id="app")
        self._post("sys/auth/userpass", type="userpass")
        for number in range(NAMES):
            self._post(f"auth/userpass/users/user-{number}", password="soak", token_policies="app", token_ttl=TTL)
        self._post("sys/mounts/pki", type="pki")
        self._post("pki/root/generate/internal", common_name="Soak CA", key_type="ec", ttl="700h")
        self._post("pki/roles/app", allow_any_name=True, key_type="ec", ttl=TTL, generate_lease=True)
        tidy = {"tidy_cert_store": True, "tidy_revoked_certs": True, "safety_buffer": "1s"}
        self._post("pki/config/auto-tidy", enabled=True, interval_duration="20s", **tidy)
        self._connection.close()

    def run_round(self, number: int) -> None:
        """Run the activities that are due in this round. The intervals are coprime with the number of nodes."""
        activities: list[tuple[int, Callable[[int], None]]] = [
            (1, self._login_and_overwrite),
            (2, self._issue_certificate),
            (2, self._drop_connection),
            (4, self._watch),
            (5, self._wrap_response),
            (5, self._send_rejected_requests),
            (7, self._cycle_mounts),
            (19, self._cycle_namespace),
            (23, self._login_with_password),
        ]
        self._node = self._cluster.nodes[number % len(self._cluster.nodes)]
        self._connection = self._new_connection()
        with contextlib.closing(self._connection):
            for interval, activity in activities:
                if number % interval == 0:
                    activity(number // interval)

    def _login_and_overwrite(self, number: int) -> None:
        secret_id = self._post("auth/approle/role/app/secret-id")["data"]["secret_id"]
        token = self._post("auth/approle/login", role_id="app", secret_id=secret_id)["auth"]["client_token"]
        path, value = f"secret/data/app/key-{number % NAMES}", f"{number:0500}"
        self._send("POST", path, {"data": {"value": value}}, token=token)
        if self._send("GET", path, token=token)["data"]["data"] != {"value": value}:
            raise RequestFailed(f"{path} does not have the value that was just written")
        if number % 4 == 0:  # the other tokens expire
            self._send("POST", "auth/token/revoke-self", token=token)
        if number % 5 == 0:
            name = f"temporary/{number // 5 % NAMES}"
            self._send("POST", f"secret/data/{name}", {"data": {"value": value}})
            self._send("DELETE", f"secret/metadata/{name}")

    def _login_with_password(self, number: int) -> None:
        token = self._post(f"auth/userpass/login/user-{number % NAMES}", password="soak")["auth"]["client_token"]
        self._send("POST", "auth/token/renew-self", token=token)
        self._send("LIST", "secret/metadata/app", token=token)

    def _send_rejected_requests(self, number: int) -> None:
        self._send("GET", f"secret/data/absent/{number}", expected=404)
        self._send("GET", "secret/data/watched", token=f"hfs.unknown{number}", expected=403)
        self._send("POST", "secret/data/app/key-1", {"data": {}, "options": {"cas": 10**9}}, expected=400)

    def _issue_certificate(self, number: int) -> None:
        serial = self._post("pki/issue/app", common_name=f"host-{number}.test")["data"]["serial_number"]
        if number % 10 == 0:
            self._post("pki/revoke", serial_number=serial)

    def _wrap_response(self, number: int) -> None:
        wrapped = self._send("POST", "sys/wrapping/wrap", {"value": "soak"}, headers={"X-Vault-Wrap-TTL": TTL})
        if number % 2:  # the others expire
            self._post("sys/wrapping/unwrap", token=wrapped["wrap_info"]["token"])

    def _cycle_mounts(self, number: int) -> None:
        name = f"temporary-{number}"
        self._post(f"sys/mounts/{name}", type="kv", options={"version": "2"})
        self._post(f"{name}/data/key", data={"value": "soak"})
        self._send("GET", f"{name}/data/key")
        self._send("DELETE", f"sys/mounts/{name}")
        self._post(f"sys/auth/{name}", type="approle")
        self._post(f"auth/{name}/role/app", token_ttl=TTL)
        self._send("DELETE", f"sys/auth/{name}")

    def _cycle_namespace(self, number: int) -> None:
        name = f"team-{number}"
        self._post(f"sys/namespaces/{name}")
        self._post(f"{name}/sys/policies/acl/app", policy=_POLICY)
        self._post(f"{name}/sys/mounts/secret", type="kv", options={"version": "2"})
        token = self._post(f"{name}/auth/token/create", policies=["app"], ttl=TTL)["auth"]["client_token"]
        self._send("POST", f"{name}/secret/data/key", {"data": {"value": "soak"}}, token=token)
        self._send("DELETE", f"sys/namespaces/{name}")

    def _watch(self, number: int) -> None:
        """Watch a secret until it changes. Every second client disconnects without closing its watch first."""
        with self._cluster.client(self._node.api_address, token=self._root_token, timeout_s=TIMEOUT_S) as client:
            watch = client.kv.watch(["watched"], folders=[f"absent-{number}"])
            events = watch.events()
            next(events)  # the watch is established
            client.kv.put("watched", {"value": str(number)})
            next(event for event in events if event.kind not in QUIET)
            if number % 2:
                watch.close()

    def _drop_connection(self, number: int) -> None:
        """Reset a connection at one of several stages."""
        head = f"POST /v1/secret/data/dropped HTTP/1.1\r\nHost: soak\r\nX-Vault-Token: {self._root_token}\r\n".encode()
        body = b'{"data": {"value": "soak"}}'
        request = head + b"Content-Length: %d\r\n\r\n" % len(body) + body
        stages = [None, b"", head, request[:-5], request, _HTTP2_PREFACE, b"not HTTP\r\n\r\n"]
        sent = stages[number % len(stages)]
        with self._resetting_socket() as plain:
            if sent is None:
                plain.sendall(b"\x16\x03\x01")  # the start of a TLS handshake
                return
            with self._tls.wrap_socket(plain, server_hostname=self._node.host) as encrypted:
                encrypted.sendall(sent)

    @contextlib.contextmanager
    def _resetting_socket(self) -> Iterator[socket.socket]:
        with socket.create_connection((self._node.host, self._node.api_port), TIMEOUT_S) as plain:
            plain.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            yield plain

    def _new_connection(self) -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection(self._node.api_address, context=self._tls, timeout=TIMEOUT_S)

    def _post(self, path: str, /, **body: Any) -> Any:
        return self._send("POST", path, body)

    def _send(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        token: str = "",
        headers: dict[str, str] | None = None,
        expected: int = 200,
    ) -> Any:
        headers = {"X-Vault-Token": token or self._root_token, **(headers or {})}
        self._connection.request(method, f"/v1/{path}", None if body is None else json.dumps(body).encode(), headers)
        response = self._connection.getresponse()
        content = response.read()
        if (200 if response.status == 204 else response.status) != expected:
            raise RequestFailed(f"{method} {path} returned {response.status}: {content.decode()}")
        return json.loads(content or "{}")
