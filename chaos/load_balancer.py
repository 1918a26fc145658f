"""HAProxy in front of the cluster. It neither retries nor redispatches, so it hides no failure from its clients."""

import csv
import shutil
import socket
import subprocess
from typing import Literal

from holdfast.chaos.hosts.contract import HostError
from holdfast.chaos.vault_http import VaultConnection
from holdfast.chaos.world import World
from holdfast.client.local.node import LOOPBACK, free_ports
from holdfast.client.system.parent_watch import kill_on_exit

DETECTION_S = 3.0
"""How long the health check takes to remove a node that fails it."""

WAIT_S = 60.0
"""How long the load balancer has to start, to drain a node, or to find a node healthy."""

_CONFIG = """
global
  stats socket {admin} level admin
listen holdfast
  mode {mode}
  bind {address}
  retries 0
  timeout connect 30s
  timeout check 10s
  timeout client 60s
  timeout server 60s
  option httpchk GET /v1/sys/health?standbyok=true
  default-server check inter 1s fall 3 rise 2 {tls} ca-file {ca_file}
"""


class LoadBalancer:
    """One HAProxy process on loopback. mode: `tcp` passes TLS through, and `http` balances each request."""

    def __init__(self, mode: Literal["tcp", "http"]) -> None:
        self._mode = mode

    def start(self, world: World) -> None:
        """Start HAProxy, and wait until it finds every node healthy. Raises HostError."""
        self._port, self._admin_port = free_ports(2)
        config = _CONFIG.format(
            admin=f"{LOOPBACK}:{self._admin_port}",
            mode=self._mode,
            address=f"{LOOPBACK}:{self._port}",
            tls="check-ssl" if self._mode == "tcp" else "ssl",
            ca_file=world.cluster.ca_file,
        )
        servers = (f"  server {node_id} {node.api_address}\n" for node_id, node in world.cluster.nodes.items())
        file = world.folder / "haproxy.cfg"
        file.write_text(config + "".join(servers))
        with (world.folder / "haproxy.log").open("wb") as log:
            command = [shutil.which("haproxy") or "/usr/sbin/haproxy", "-db", "-f", str(file)]
            self._process = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)
        kill_on_exit(self._process.pid)
        for node_id in world.cluster.nodes:
            self.wait_until_healthy(world, node_id)

    def stop(self) -> None:
        """Kill HAProxy."""
        self._process.kill()
        self._process.wait()

    def connect(self, world: World) -> VaultConnection:
        """Return a client's connection to the load balancer."""
        return VaultConnection(f"localhost:{self._port}", world.cluster.ca_file if self._mode == "tcp" else None)

    def drain(self, world: World, node_id: str) -> None:
        """Take a node out of service, and wait until its requests have finished. Raises HostError."""
        self._command(f"set server holdfast/{node_id} state drain")
        self._wait_for(world, node_id, "scur", "0")

    def restore(self, world: World, node_id: str) -> None:
        """Return a drained node to service. Raises HostError."""
        self._command(f"set server holdfast/{node_id} state ready")
        self.wait_until_healthy(world, node_id)

    def wait_until_healthy(self, world: World, node_id: str) -> None:
        """Wait until the node is in service and passes its health check. Raises HostError."""
        self._wait_for(world, node_id, "check_status", "L7OK")
        self._wait_for(world, node_id, "status", "UP")

    def _wait_for(self, world: World, node_id: str, field: str, value: str) -> None:
        def is_reached() -> bool:
            try:
                rows = csv.DictReader(self._command("show stat").splitlines())
            except ConnectionRefusedError:  # HAProxy is starting
                return False
            return any(row["svname"] == node_id and row[field] == value for row in rows)

        if not world.until(is_reached, WAIT_S, every_s=0.2) and not world.stopping.is_set():
            raise HostError(f"HAProxy's {field} for {node_id} is not {value} after {WAIT_S:.0f} s: see haproxy.log")

    def _command(self, line: str) -> str:
        with socket.create_connection((LOOPBACK, self._admin_port), timeout=WAIT_S) as admin:
            admin.sendall(f"{line}\n".encode())
            return b"".join(iter(lambda: admin.recv(65536), b"")).decode()
