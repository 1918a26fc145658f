"""A real Consul server with ACLs on loopback."""

import contextlib
import json
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from support.processes.running import eventually
from support.pytest_plugins.prerequisites import require

from holdfast.client.local.node import LOOPBACK, free_ports

TOKEN = "7f1c2a4e-0000-4000-8000-000000000001"


@dataclass(frozen=True)
class Consul:
    address: str

    @property
    def environment(self) -> dict[str, str]:
        return {"CONSUL_HTTP_ADDR": self.address, "CONSUL_HTTP_TOKEN": TOKEN}

    def run(self, *arguments: object, check: bool = True) -> bytes:
        """Run the `consul` command, and return its output."""
        command = [require("consul"), *map(str, arguments)]
        return subprocess.run(command, env=self.environment, capture_output=True, check=check, timeout=120).stdout


@contextlib.contextmanager
def consul_server(directory: Path) -> Iterator[Consul]:
    """Run a server until the block ends."""
    http, server, gossip = free_ports(3)
    config = {
        "server": True,
        "bootstrap": True,
        "node_name": "test",
        "data_dir": str(directory / "consul"),
        "bind_addr": LOOPBACK,
        "client_addr": LOOPBACK,
        "ports": {"http": http, "server": server, "serf_lan": gossip, "serf_wan": -1, "dns": -1},
        "disable_update_check": True,
        "performance": {"raft_multiplier": 1},
        "acl": {"enabled": True, "default_policy": "deny", "tokens": {"master": TOKEN}},
    }
    file = directory / "consul.json"
    file.write_text(json.dumps(config))
    command = [require("consul"), "agent", f"-config-file={file}"]
    with subprocess.Popen(command, env={"CHECKPOINT_DISABLE": "1"}, stdout=subprocess.DEVNULL) as process:
        try:
            consul = Consul(f"{LOOPBACK}:{http}")
            eventually(lambda: consul.run("kv", "put", "other/application", "plaintext", check=False), "Consul serves")
            yield consul
        finally:
            process.kill()
