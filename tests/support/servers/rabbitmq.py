"""A real RabbitMQ on loopback, with its management API."""

import json
import os
import subprocess
import time
import urllib.error
import urllib.request
from base64 import b64encode
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.pytest_plugins.prerequisites import require

from holdfast.client.local import free_ports

ADMIN, PASSWORD = "engine", "s3cr3t-of-the-engine"


@dataclass(frozen=True)
class RabbitMq:
    """url: of the management API."""

    url: str

    def ask(self, path: str, user: str = ADMIN, password: str = PASSWORD) -> Any:
        """Return the management API's response for a path, or None if it is not found. Raises PermissionError."""
        shown = b64encode(f"{user}:{password}".encode()).decode()
        request = urllib.request.Request(f"{self.url}/api/{path}", headers={"Authorization": f"Basic {shown}"})
        try:
            with urllib.request.urlopen(request, timeout=30) as answer:
                return json.loads(answer.read())
        except urllib.error.HTTPError as error:
            error.close()
            if error.code == 404:
                return None
            raise PermissionError(f"HTTP status {error.code}") from None

    def users(self) -> set[str]:
        return {user["name"] for user in self.ask("users")} - {ADMIN}


@contextmanager
def rabbitmq(folder: Path) -> Iterator[RabbitMq]:
    """Run a broker until the block ends."""
    program = require("rabbitmq-server")
    installed = Path(program).parents[1]
    amqp, web, between, names = free_ports(4)
    (folder / "definitions.json").write_text(
        json.dumps(
            {
                "users": [{"name": ADMIN, "password": PASSWORD, "tags": ["administrator"]}],
                "vhosts": [{"name": "/"}, {"name": "web/shop"}],
                "permissions": [],
            }
        )
    )
    (folder / "rabbitmq.conf").write_text(
        f"listeners.tcp.1 = 127.0.0.1:{amqp}\nmanagement.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {web}\n"
        f"management.load_definitions = {folder}/definitions.json\n"
    )
    (folder / "plugins").write_text("[rabbitmq_management].\n")
    environment = {
        "PATH": f"{installed}/bin:{os.environ['PATH']}", "HOME": str(folder), "LANG": "C.UTF-8",
        "RABBITMQ_CONFIG_FILE": f"{folder}/rabbitmq.conf", "RABBITMQ_ENABLED_PLUGINS_FILE": f"{folder}/plugins",
        "RABBITMQ_MNESIA_BASE": f"{folder}/data", "RABBITMQ_LOG_BASE": f"{folder}/log",
        "RABBITMQ_NODENAME": f"rabbit{web}@localhost", "RABBITMQ_DIST_PORT": str(between),
        "RUNNING_UNDER_SYSTEMD": "true",  # the start script then execs the broker, so that it can be killed
        # Erlang's name server would otherwise daemonize, listen on all addresses and outlive the test.
        "ERL_EPMD_ADDRESS": "127.0.0.1", "ERL_EPMD_PORT": str(names),
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-kernel inet_dist_use_interface {127,0,0,1} +S 2:2",
    }  # fmt: skip
    with ExitStack() as stack:
        log = stack.enter_context((folder / "out.log").open("wb"))
        for command in (["epmd"], [program]):
            process = subprocess.Popen(command, env=environment, cwd=folder, stdout=log, stderr=log)
            stack.callback(process.wait)
            stack.callback(process.kill)
        server, end = RabbitMq(f"http://127.0.0.1:{web}"), time.monotonic() + 240
        while True:
            try:
                server.ask("whoami")
                break
            except OSError, PermissionError:
                assert process.poll() is None, (folder / "out.log").read_text()[-2000:]
                assert time.monotonic() < end, "RabbitMQ does not answer"
                time.sleep(0.1)
        yield server
