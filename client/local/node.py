"""One node of a local cluster: its process, files and ports."""

from __future__ import annotations  # some cannot be evaluated, which would fail a caller's inspect.signature

import contextlib
import errno
import itertools
import json
import os
import secrets
import signal
import socket
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.client.system import signals
from holdfast.client.system.parent_watch import kill_on_exit
from holdfast.common.file_kinds import exists

LOOPBACK = "127.0.0.1"
PORTS = range(22_000, 32_000)
"""The range from which the ports of local clusters are chosen."""

_port_positions = itertools.count(secrets.randbits(32))


class LocalClusterError(Exception):
    """A local cluster could not be created or started."""


class PortTaken(LocalClusterError):
    """A node exited because another program uses one of its ports."""


def daemon_command() -> list[str]:
    """Return the command that runs `holdfastd` with the current interpreter.

    The module is named as a string, because the client must not import the server. `-P` keeps the current directory
    off the import path. It is joined to `-m`, because callers rely on the positions of the three arguments.
    """
    return [sys.executable, "-Pm", "holdfast.server.main"]


def free_ports(count: int) -> list[int]:
    """Return distinct loopback ports that are currently free. Raises LocalClusterError if there are too few.

    They are below the ephemeral range, so that an outgoing connection cannot take one before the node binds it.
    Successive calls continue through the range, because an earlier caller may not have bound its ports yet.
    """
    chosen: list[int] = []
    positions = itertools.islice(_port_positions, len(PORTS))
    while len(chosen) < count:
        if (position := next(positions, None)) is None:
            raise LocalClusterError(f"fewer than {count} ports from {PORTS[0]} to {PORTS[-1]} are free")
        with socket.socket() as sock, contextlib.suppress(OSError):  # in use: try the next
            sock.bind((LOOPBACK, PORTS[position % len(PORTS)]))
            chosen.append(int(sock.getsockname()[1]))
    return chosen


_EACH_COMMAND = """
import json, sys
from holdfast.server.main import main
for sys.argv[1:] in json.load(sys.stdin):
    try:
        main()
    except SystemExit as end:
        if end.code:
            raise
"""


def _run_daemon(*commands: Sequence[str]) -> None:
    """Run short-lived `holdfastd` commands in a single process, because startup dominates their run time."""
    result = subprocess.run(  # noqa: S603
        [sys.executable, "-P", "-c", _EACH_COMMAND],
        input=json.dumps(commands),
        capture_output=True,
        text=True,
        check=False,
    )
    if result.returncode != 0:
        raise LocalClusterError(f"holdfastd {commands[0][0]} failed: {result.stderr.strip()}")


def _spawn(command: list[str], log: int, environment: dict[str, str]) -> subprocess.Popen[bytes]:
    """Start a node's process, with its output redirected to the file descriptor `log`."""
    return subprocess.Popen(  # noqa: S603
        command,
        stdin=subprocess.DEVNULL,
        stdout=log,
        stderr=log,
        env=environment,
        start_new_session=True,  # only the parent should receive Ctrl-C
    )


@dataclass
class LocalNode:
    """One node process, with its files and ports.

    host: the address that the node listens on.
    dialled_api, dialled_cluster: the advertised host:port, if it differs; its host name must be in `dns_names`.
    place, prefix: wrappers that are prepended to the start command, in this order. They must exec the rest of the
        command, not fork it.
    environment: variables that are added at the next start.
    daemon: the command that runs `holdfastd` at the next start.
    """

    node_id: str
    directory: Path
    api_port: int
    cluster_port: int
    metrics_port: int
    host: str = LOOPBACK
    dialled_api: str = ""
    dialled_cluster: str = ""
    dns_names: tuple[str, ...] = ("localhost",)
    place: tuple[str, ...] = field(default=(), repr=False)
    prefix: list[str] = field(default_factory=list, repr=False)
    environment: dict[str, str] = field(default_factory=dict, repr=False)
    daemon: list[str] = field(default_factory=daemon_command, repr=False)
    process: subprocess.Popen[bytes] | None = field(default=None, repr=False)

    @property
    def api_bind(self) -> str:
        """The host:port that the client API binds to."""
        return f"{self.host}:{self.api_port}"

    @property
    def api_address(self) -> str:
        """The host:port that clients connect to."""
        return self.dialled_api or self.api_bind

    @property
    def cluster_bind(self) -> str:
        """The host:port that the cluster port binds to."""
        return f"{self.host}:{self.cluster_port}"

    @property
    def cluster_address(self) -> str:
        """The host:port that other nodes connect to."""
        return self.dialled_cluster or self.cluster_bind

    @property
    def metrics_address(self) -> str:
        """The host:port of the metrics endpoint."""
        return f"{self.host}:{self.metrics_port}"

    @property
    def pid(self) -> int | None:
        """The process ID, or None if the node is not running."""
        return self.process.pid if self.process is not None and self.running else None

    @property
    def worker_pids(self) -> list[int]:
        """The process IDs of the node's workers, including any that are still starting. Linux only."""
        pids = []
        with contextlib.suppress(OSError):  # the node is not running
            for child in Path(f"/proc/{self.pid}/task/{self.pid}/children").read_text().split():
                with contextlib.suppress(OSError):  # the child has exited
                    if b"\0holdfast.server.workers\0" in Path(f"/proc/{child}/cmdline").read_bytes():
                        pids.append(int(child))
        return pids

    @property
    def data_dir(self) -> Path:
        """The node's data directory."""
        return self.directory / "data"

    @property
    def config_file(self) -> Path:
        """The node's configuration file."""
        return self.directory / "node.yaml"

    @property
    def log_file(self) -> Path:
        """The node's log file."""
        return self.directory / "node.log"

    @property
    def running(self) -> bool:
        """Whether the process is alive."""
        return self.process is not None and self.process.poll() is None

    def start(self, extra_environment: dict[str, str] | None = None) -> None:
        """Start the process without waiting for it to listen."""
        if self.running:
            raise LocalClusterError(f"{self.node_id} is already running")
        with self.log_file.open("ab") as log:
            self.process = _spawn(
                [*self.place, *self.prefix, *self.daemon, "--config", str(self.config_file)],
                log.fileno(),
                {**os.environ, **self.environment, **(extra_environment or {})},
            )
        kill_on_exit(self.process.pid)
        (self.directory / "pid").write_text(f"{self.process.pid}\n")

    def signal(self, number: signal.Signals) -> None:
        """Send a signal to this node's process, if it is running."""
        if self.process is not None and self.running:
            self.process.send_signal(number)

    def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit."""
        self.signal(signals.named("SIGKILL"))
        self.wait()

    def stop(self, timeout_s: float = 20.0) -> int:
        """Send SIGTERM, then SIGKILL after `timeout_s`. Return the exit code."""
        self.signal(signal.SIGTERM)
        try:
            return self.wait(timeout_s)
        except subprocess.TimeoutExpired:
            self.kill()
            return -signals.named("SIGKILL")

    def wait(self, timeout_s: float | None = None) -> int:
        """Wait for the process to exit, and return its exit code."""
        return self.process.wait(timeout_s) if self.process is not None else 0

    def taken_port(self) -> int | None:
        """Return a port of this stopped node that another program uses, or None if all are free."""
        for port in (self.api_port, self.cluster_port, self.metrics_port):
            with socket.socket() as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                try:
                    probe.bind((self.host, port))
                except OSError as error:
                    if error.errno == errno.EADDRINUSE:  # other errors mean another network namespace
                        return port
        return None

    def log_tail(self, lines: int = 15) -> str:
        """Return the last lines of the node's log."""
        if not exists(self.log_file):
            return ""
        return "\n".join(self.log_file.read_text(errors="replace").splitlines()[-lines:])
