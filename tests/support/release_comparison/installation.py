"""A release's node and command, in a network namespace that has only loopback."""

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

from support.histories.dice import ADDRESSES
from support.processes.running import eventually
from support.pytest_plugins.prerequisites import ROOT, require
from support.released import source_path
from support.vault.openapi import Json

from holdfast.client.local import LocalCluster

BUILD = "build"
"""Stands for the current code where a release is expected."""

AZURE_DOMAIN = "vault.test"

_HERE = Path(__file__).parent
_START_S = 300


@dataclass(frozen=True, kw_only=True)
class Reply:
    """An HTTP response, or the result of a command."""

    code: int
    text: str
    headers: Mapping[str, str]

    @cached_property
    def json(self) -> Json:
        """The text as an object. Anything else is in the field `body`."""
        try:
            value = json.loads(self.text or "{}")
        except ValueError:
            value = self.text
        return value if isinstance(value, dict) else {"body": value}


class Installation:
    """Runs a cluster's only node with a release's code. The caller must close it."""

    def __init__(self, release: str, cluster: LocalCluster) -> None:
        require("namespaces")
        (self._node,) = cluster.nodes
        source = [] if release == BUILD else [str(source_path(release))]
        path = os.pathsep.join([*source, os.environ["PYTHONPATH"], str(ROOT / "tests")])
        self._python = ["env", f"PYTHONPATH={path}", sys.executable, "-P"]
        isolated = [require("unshare"), "--map-root-user", "--net", *self._python]
        arguments = [require("ip"), self._node.api_address, cluster.ca_file, cluster.directory]
        self._relay = subprocess.Popen(
            [*isolated, _HERE / "relay_main.py", *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self.version: str = self._call("read_version")  # the namespace exists once the relay responds
        self.now_s = 0.0

    def close(self) -> None:
        with self._relay:
            self._relay.kill()

    @contextlib.contextmanager
    def running(self, now_s: float) -> Iterator[None]:
        """Run the node, still sealed, with its wall clock stopped at this time."""
        node = self._node
        self.now_s = now_s
        node.prefix = [require("nsenter"), f"--target={self._relay.pid}", "--user", "--net", "--preserve-credentials"]
        node.daemon = [*self._python, str(_HERE / "node_main.py"), str(now_s)]
        self._call("disconnect")
        node.start()
        try:
            yield
            assert node.running, node.log_tail()
        finally:
            node.kill()

    def send(
        self,
        method: str,
        url: str,
        body: str,
        headers: Mapping[str, str],
        *,
        source: str = ADDRESSES[0],
        certificate: str = "",
    ) -> Reply:
        return Reply(
            **self._call(
                "send", method=method, url=url, body=body, headers=headers, source=source, certificate=certificate
            )
        )

    def run_command(self, arguments: list[str], stdin: str, environment: Mapping[str, str]) -> Reply:
        return Reply(**self._call("run_command", arguments=arguments, stdin=stdin, environment=environment))

    def require(self, method: str, path: str, token: str = "", /, **body: Any) -> Json:
        """Send a request that must succeed, and repeat it while the node is unavailable."""

        def attempt() -> Reply | None:
            assert self._node.running, self._node.log_tail()
            reply = self.send(method, f"/v1/{path}", json.dumps(body) if body else "", {"X-Vault-Token": token})
            return None if reply.code in (0, 429, 500, 503, 504) else reply

        reply = eventually(attempt, f"{method} {path} is served", _START_S)
        assert reply.code < 400, (path, reply)
        return reply.json

    def _call(self, name: str, **parameters: Any) -> Any:
        print(json.dumps([name, parameters]), file=self._relay.stdin, flush=True)
        line = self._relay.stdout.readline()
        assert line, f"the relay ended during {name}: see its standard error"
        return json.loads(line)
