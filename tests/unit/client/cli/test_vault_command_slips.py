"""A slip in a flag of `holdfast-vault` asks for the meant change, or for none.

This covers the commands that Vault has. The others parse their flags as `holdfast` does.
"""

import functools
import json
import socketserver
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

import pytest
from support.command_values import cases, site
from support.command_values.cases import Case, Line, Variation
from support.processes.command import run_as_vault

from holdfast.client.cli.differences import VAULT_COMMANDS
from holdfast.client.cli.main import vault_root

IN_CI = ("token create", "kv metadata put", "kv put", "secrets tune")
WITH_GLOBAL_FLAGS = "token create"
STARTS_PROGRAMS = ("server", "ssh")
COMMANDS = {name: command for name, command in cases.list_commands(vault_root()) if name in VAULT_COMMANDS}

MOUNT = {"path": "kv2/", "type": "kv", "options": {"version": "2"}}
SECRET = {"data": {"a": "b"}, "metadata": {"version": 2}}
DENIAL = {"errors": ["permission denied"]}


class Recorder(BaseHTTPRequestHandler):
    """Answers the reads of a KV mount, and denies all other requests. It records the changes."""

    server: Any

    def do_GET(self) -> None:
        if "kv2" in self.path:
            self.reply(200, {"data": MOUNT | SECRET})
        else:
            self.reply(403, DENIAL)

    def do_PUT(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        self.server.changes.add(f"{self.command} {self.path} {self.headers['X-Vault-Wrap-TTL']} {body}")
        self.reply(403, DENIAL)

    do_PATCH = do_DELETE = do_PUT  # noqa: N815

    def reply(self, status: int, body: object) -> None:
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


@pytest.fixture(scope="module")
def server() -> Iterator[Any]:
    with socketserver.TCPServer(("127.0.0.1", 0), Recorder) as started:
        thread = threading.Thread(target=started.serve_forever, args=(0.01,))
        thread.start()
        yield started
        started.shutdown()
        thread.join()


def is_selected(case: Case) -> bool:
    is_slip = case.variation in (Variation.MISTYPED, Variation.MISSPELLED)
    return is_slip and (not case.is_global or case.command == WITH_GLOBAL_FLAGS)


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=() if name in IN_CI else pytest.mark.exhaustive)
        for name in COMMANDS
        if name not in STARTS_PROGRAMS
    ],
)
def test_slip_asks_for_no_other_change(name: str, server: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    home = tmp_path / "home"
    site.create_home(home, "other")
    monkeypatch.chdir(home)
    environment = {"VAULT_ADDR": f"http://127.0.0.1:{server.server_address[1]}", "VAULT_TOKEN": "token"}

    @functools.cache
    def find_changes(line: Line) -> set[str]:
        server.changes = changes = set[str]()
        run_as_vault(environment | {"VAULT_MAX_RETRIES": "0"}, home, *line.words)
        return changes

    if name in IN_CI:
        assert find_changes(cases.build_usual_line(name, COMMANDS[name]))
    problems = []
    for case in filter(is_selected, cases.generate(name, COMMANDS[name])):
        for change in find_changes(case.varied):
            is_passed_on = case.typed and json.dumps(case.typed) in change  # test_parameter_slips.py covers the rest
            if not is_passed_on and change not in find_changes(case.intended):
                problems.append(f"{case.varied}: asks for {change} instead of {find_changes(case.intended)}")
    assert not problems, "\n".join(problems)
