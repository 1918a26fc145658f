"""Sends each request to all servers and records the differences."""

import json
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import requests
from support.differential.audit_logs import AuditLogs
from support.differential.comparison import Difference, Response, compare_responses, message_of
from support.processes.running import eventually

_AUDIT_DEVICE = "sys/audit/compared"
_PLACEHOLDER = re.compile(r"<value (\d+)>")


@dataclass(frozen=True)
class Server:
    """One of the compared servers. http: verifies the server's certificate."""

    url: str
    root_token: str = field(repr=False)
    http: requests.Session

    def send(self, method: str, path: str, body: Any = None, headers: Mapping[str, str] | None = None) -> Response:
        """Send a request, with the root token unless `headers` has another."""
        headers = {"X-Vault-Token": self.root_token, **(headers or {})}
        if method == "PATCH":
            headers["Content-Type"] = "application/merge-patch+json"
        url = f"{self.url}/v1/{path}"
        return parse_response(
            self.http.request(method, url, json=body, headers=headers, timeout=120, allow_redirects=False)
        )

    def enable_audit(self, path: Path) -> None:
        """Enable the audit device whose entries are compared."""
        response = self.send("POST", _AUDIT_DEVICE, {"type": "file", "options": {"file_path": str(path)}})
        assert response.status < 300, f"cannot enable an audit device at {self.url}: {response}"


def parse_response(response: requests.Response) -> Response:
    """Return the status and the body, which is parsed if it is JSON."""
    if response.content and "json" in response.headers.get("Content-Type", ""):
        return Response(response.status_code, response.json())
    return Response(response.status_code, response.content.decode("latin-1") or None)


@dataclass(frozen=True)
class Result:
    """The responses to one request: Holdfast's, Vault's and the control's."""

    session: Session
    responses: Sequence[Response]

    def values(self, field: str) -> list[Any]:
        """Return each server's value of a dotted field such as "data.keys.0"; None where it is absent."""
        return [_look_up(response.body, field) for response in self.responses]

    def __getitem__(self, field: str) -> str:
        """Return a placeholder for a field. In later paths, bodies and headers, each server gets its own value."""
        return self.session.placeholder(self.values(field))

    def derive(self, field: str, function: Callable[[Any], Any]) -> str:
        """Return a placeholder for a function of each server's value."""
        return self.session.placeholder([function(value) for value in self.values(field)])


class Session:
    """The requests of one area. servers: Holdfast, Vault and the control."""

    def __init__(self, servers: Sequence[Server], audit: AuditLogs | None = None) -> None:
        self.audit = audit
        self.servers = servers
        self.observed: list[tuple[str, Difference]] = []
        self.mistakes: list[str] = []
        self._values: list[Sequence[Any]] = []

    def placeholder(self, values: Sequence[Any]) -> str:
        """Return a string that is replaced with one of the values for each server."""
        self._values.append(values)
        return f"<value {len(self._values) - 1}>"

    def request(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        token: str | None = None,
        headers: Mapping[str, str] | None = None,
        error: str | None = None,
    ) -> Result:
        """Send a request to all servers and compare the responses.

        token: replaces the root token; "" for none.
        error: Vault must reject the request, and both error messages must contain this phrase, which may be "".
            Without it Vault must succeed, so that a mistake in a case cannot pass as two equal errors.
        """
        headers = {**(headers or {}), **({} if token is None else {"X-Vault-Token": token})}
        responses, audit_differences = self._send(method, [path, body, headers])
        name, vault = f"{method} {_PLACEHOLDER.sub('ID', path)}", responses[1]
        if (vault.status >= 400) != (error is not None) or (error or "") not in message_of(vault):
            self.mistakes.append(f"{name}: the case does not expect Vault's response: {vault!s:.400}")
        self.observed += [(name, difference) for difference in compare_responses(*responses, phrase=error or "")]
        self.mistakes += [f"{name}: audit log: {difference}" for difference in audit_differences]
        return Result(self, responses)

    def _send(self, method: str, request: Sequence[Any]) -> tuple[Sequence[Response], Sequence[str]]:
        """Return each server's response, and the differences between the audit entries if the statuses are equal."""

        def send(index: int) -> Response:
            return self.servers[index].send(method, *self._resolve(request, index))

        if self.audit is not None:
            self.audit.skip()
        responses = [send(index) for index in range(len(self.servers))]
        if self.audit is None:
            return responses, ()
        if responses[1].status == 500 and method in ("GET", "LIST"):  # Vault cannot audit some of its responses
            for index in range(1, len(self.servers)):
                self.servers[index].send("DELETE", _AUDIT_DEVICE)
                responses[index] = send(index)
                self.servers[index].enable_audit(self.audit.paths[index])
            return responses, ()
        if responses[0].status != responses[1].status:
            return responses, ()
        return responses, self.audit.differences(succeeded=responses[0].status < 300)

    def get(self, path: str, **options: Any) -> Result:
        return self.request("GET", path, **options)

    def list(self, path: str, **options: Any) -> Result:
        return self.request("LIST", path, **options)

    def delete(self, path: str, **options: Any) -> Result:
        return self.request("DELETE", path, **options)

    def post(self, path: str, /, **body: Any) -> Result:
        """Send a write that succeeds with the root token. Use `request` for any other."""
        return self.request("POST", path, body)

    def reject(self, path: str, phrase: str = "", /, **body: Any) -> Result:
        """Send a write that Vault rejects with this phrase."""
        return self.request("POST", path, body, error=phrase)

    def configure(self, path: str, /, **body: Any) -> Result:
        """Write a record and read it back."""
        self.post(path, **body)
        return self.get(path)

    def crud(self, folder: str, body: Mapping[str, Any], change: Mapping[str, Any]) -> None:
        """Create, read, update, list and delete a record named "temporary"."""
        path = f"{folder}/temporary"
        self.configure(path, **body)
        self.configure(path, **change)
        self.list(folder)
        self.delete(path)
        self.get(path, error="")

    def wait_for(self, path: str) -> None:
        """Wait until every server can read a path. Nothing is compared."""
        for server in self.servers:
            eventually(lambda server=server: server.send("GET", path).status == 200, f"{path} is readable")

    def _resolve(self, value: Any, server: int) -> Any:
        if isinstance(value, str):
            if whole := _PLACEHOLDER.fullmatch(value):
                return self._values[int(whole[1])][server]
            return _PLACEHOLDER.sub(lambda match: _as_text(self._values[int(match[1])][server]), value)
        if isinstance(value, Mapping):
            return {self._resolve(key, server): self._resolve(item, server) for key, item in value.items()}
        return [self._resolve(item, server) for item in value] if isinstance(value, list | tuple) else value


def _as_text(value: Any) -> str:
    return value if isinstance(value, str) else json.dumps(value)


def _look_up(value: Any, field: str) -> Any:
    for key in field.split(".") if field else ():
        if isinstance(value, list):
            value = value[int(key)] if int(key) < len(value) else None
        else:
            value = value.get(key) if isinstance(value, dict) else None
    return value
