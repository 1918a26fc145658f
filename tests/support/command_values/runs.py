"""Runs a line of `holdfast` in this process, and records the changes that it asks the cluster for."""

import contextlib
import json
import os
import re
import shutil
import signal
import sys
import traceback
from collections.abc import Iterator, Mapping
from pathlib import Path
from string import Template
from typing import Any, NamedTuple
from unittest import mock

from support.command_values.cases import Line
from support.processes.command import run_cli

from holdfast.client.calls.call import Call
from holdfast.client.cli.requests.command_client import QuietClient
from holdfast.client.cli.requests.translation import request_of
from holdfast.client.retry import Effect
from holdfast.proto.errors import PermissionDenied

_RUN_S_MAX = 60
_CLOSED_ADDRESS = ("127.0.0.1", 1)
_PROGRAM_EVENTS = ("os.exec", "os.posix_spawn", "subprocess.Popen")
_STREAMING = ("events", "monitor")
_NAMESPACE_SERVICES = re.compile("KvService|LogicalService")

_QUERIES = re.compile(
    r"auth/token/lookup.*|sys/(capabilities.*|leases/lookup|why-denied|policy-validate|access-analysis/.*|audit-hash.*)"
    r"|sys/(audit-search.*|kv/search|person-removal/(search|preview))"
)
"""The paths whose writes only ask a question."""

_IRRELEVANT_FIELDS = frozenset(
    {"description", "display_name", "plugin_version", "allowed_managed_keys", "delegated_auth_accessors"}
    | {"audit_non_hmac_request_keys", "audit_non_hmac_response_keys"}
    | {"allowed_response_headers", "passthrough_request_headers", "allowed_hosts", "allowed_networks"}
    | {"ciphertext"}
)
"""Labels; lists that allow nothing if they are empty; and a wrapped key, which is random."""


class Change(NamedTuple):
    """A request that changes something, with all that decides its effect."""

    addresses: tuple[str, ...]
    namespace: str
    token: str
    wrap_ttl_s: float
    operation: str
    data: str


class Run(NamedTuple):
    """What a line did."""

    changes: frozenset[Change]
    output: str
    traceback: str = ""


class _ProgramStarted(BaseException):
    """Ends a command that would start or become another program, open an endless stream, or call another system."""


def _raise_timeout(*_signal: object) -> None:
    raise AssertionError("the command did not end")


class Runner:
    """Runs lines with the same files each time.

    Changes are denied instead of sent, so that every line finds the same cluster, unless they are in `writable`.
    """

    def __init__(self, template: Path, environment: Mapping[str, str]) -> None:
        self.variables: Mapping[str, str] = {}
        self.environment = dict(environment)
        self.writable: str | None = None
        """The namespace in which changes of secrets, mounts and tokens are sent."""
        self._template = template
        self._home = template.with_name("home")
        self._files: list[tuple[str, int]] = []
        self._changes: set[Change] = set()
        self._final_events: tuple[str, ...] = ()
        sys.addaudithook(self._stop_programs)
        signal.signal(signal.SIGALRM, _raise_timeout)

    def run(self, line: Line, **more: str) -> Run:
        """Run a line, with further variables."""
        self._restore_files()
        words = [Template(word).safe_substitute(self.variables) for word in line.words]
        own = {name: Template(value).safe_substitute(self.variables) for name, value in line.variables}
        environment = self.environment | more
        if any(name.endswith("_CONTEXT") for name in own):  # cluster variables would conflict with it
            environment = {name: value for name, value in environment.items() if name.endswith("_RETRIES")}
        self._changes = changes = set()
        self._final_events = _PROGRAM_EVENTS + (("socket.connect",) if words[0] in _STREAMING else ())
        signal.alarm(_RUN_S_MAX)
        try:
            with self._recording():
                result = run_cli(environment | own, self._home, "", *words)
        except _ProgramStarted:
            return Run(frozenset(changes), "")
        except Exception:  # noqa: BLE001  any of them is a traceback for a user
            return Run(frozenset(changes), "", traceback.format_exc(-3))
        finally:
            signal.alarm(0)
            self._final_events = ()
        return Run(frozenset(changes), result.err.strip() or result.out.strip())

    def _stop_programs(self, event: str, arguments: tuple[Any, ...]) -> None:
        is_other_system = event == "socket.connect" and arguments[1] == _CLOSED_ADDRESS  # it would be retried for long
        if event in self._final_events or (is_other_system and self._final_events):
            raise _ProgramStarted

    def _recording(self) -> contextlib.AbstractContextManager[object]:
        intercept = QuietClient._intercept

        def record(client: QuietClient, call: Call[Any]) -> object:
            if (change := _describe_change(client, call)) is not None:
                self._changes.add(change)
                is_in_namespace = _NAMESPACE_SERVICES.search(call.method)
                if not (is_in_namespace and change.namespace == self.writable):
                    raise PermissionDenied("permission denied")
            return intercept(client, call)

        return mock.patch.object(QuietClient, "_intercept", record)

    def _restore_files(self) -> None:
        if not self._files or self._files != list(_list_files(self._home)):
            os.chdir(self._template)
            shutil.rmtree(self._home, ignore_errors=True)
            shutil.copytree(self._template, self._home)
            os.chdir(self._home)
            self._files = list(_list_files(self._home))


def _list_files(directory: Path | str) -> Iterator[tuple[str, int]]:
    with os.scandir(directory) as entries:
        for entry in entries:
            yield entry.path, entry.stat().st_mtime_ns
            if entry.is_dir():
                yield from _list_files(entry.path)


def _describe_change(client: QuietClient, call: Call[Any]) -> Change | None:
    if call.effect is Effect.READ:
        return None
    operation, data = call.method, "\n".join(dict.fromkeys(str(call.request).splitlines()))
    if _NAMESPACE_SERVICES.search(call.method):
        request = request_of(call)
        is_preview = request.data.get("preview") or request.data.get("dry_run")
        if request.operation == "read" or is_preview or _QUERIES.fullmatch(request.path):
            return None
        operation, data = f"{request.operation} {request.path}", json.dumps(_normalize(request.data), sort_keys=True)
    config = client._state.config
    return Change(tuple(config.addresses), config.namespace, client.token, config.wrap_ttl_s, operation, data)


def _normalize(value: Any) -> Any:
    """Return a JSON value without irrelevant fields and repeated entries."""
    if isinstance(value, dict):
        relevant = {name: _normalize(item) for name, item in value.items() if name not in _IRRELEVANT_FIELDS}
        return {name: item for name, item in relevant.items() if item != {}}
    if isinstance(value, list):
        entries = list({json.dumps(item): item for item in value}.values())
        return entries[0] if len(entries) == 1 else entries
    return ",".join(dict.fromkeys(value.split(","))) if isinstance(value, str) else value
