"""Starts nodes ten times faster, by forking them from a process that has already imported the product.

Imports are half the cost of a short-lived node, and the integration tests start hundreds. A node that needs a command
prefix, another source tree or interpreter variables is started normally.
"""

import contextlib
import gc
import importlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from importlib.machinery import PathFinder
from pathlib import Path
from typing import Any, Self

from holdfast.audit_devices.common import options as audit_options
from holdfast.client.local import node as local_node
from holdfast.cluster.peer.settings import PeerLimits
from holdfast.cluster.raft.messages import SnapshotChunk
from holdfast.cluster.raft.snapshot_receiver import SnapshotReceiver
from holdfast.core.audit.broker import AuditBroker
from holdfast.server.config import raft_timing
from holdfast.server.main import main
from holdfast.server.process import memory

_MESSAGE_BYTES = 1 << 20
_READ_AT_START = ("PYTHON", "LD_", "MALLOC_", "GLIBC_", "SSL", "OPENSSL")

FIRST = 5
"""The nice value of the tests, relative to the nodes that they start."""

_PATIENT = "HOLDFAST_TESTS_PATIENT"
PATIENT_ENVIRONMENT = {_PATIENT: "1"}
"""The variables that `extend_election_timeouts` sets, for a forked node that is not a LocalNode."""

OVERWRITE_MEMORY = "HOLDFAST_TESTS_OVERWRITE_MEMORY"
"""Only with this variable does a forked node overwrite its freed memory after sealing."""

_PATIENCE_S = 8.0
_SNAPSHOT_HOLD_FILE = "HOLDFAST_TESTS_SNAPSHOT_HOLD_FILE"

_spawn = local_node._spawn


def extend_election_timeouts(nodes: Iterable[local_node.LocalNode]) -> None:
    """Extend these nodes' election, peer connection and event stream timeouts from their next start.

    They then tolerate stalls of several seconds on a busy machine. A killed node is detected as quickly as before.
    """
    for node in nodes:
        node.environment |= PATIENT_ENVIRONMENT


def _extend_timeouts() -> None:
    """In a node: apply `extend_election_timeouts`."""
    machine: Any = importlib.import_module("holdfast.server.assembly.machine")
    machine.raft_timing = lambda config: raft_timing(config).with_election_timeout(_PATIENCE_S)
    network: Any = importlib.import_module("holdfast.cluster.peer.network")
    network.PeerLimits = partial(PeerLimits, connect_timeout_s=_PATIENCE_S, handshake_timeout_s=_PATIENCE_S)
    watches: Any = importlib.import_module("holdfast.core.watch.watches")
    watches._BARRIER_S += _PATIENCE_S  # event streams end when it passes


def _tolerate_slow_syncs() -> None:
    """In every forked node: other tests' load on the shared disk must move neither leadership nor requests."""
    machine: Any = importlib.import_module("holdfast.server.assembly.machine")
    timing = machine.raft_timing
    machine.raft_timing = lambda config: replace(timing(config), slow_sync_s=_PATIENCE_S)


def _extend_audit_timeouts() -> None:
    """In every forked node: a stall while an audit entry is written must not fail the request."""
    devices: Any = importlib.import_module("holdfast.core.audit.devices")
    devices.AuditBroker = partial(AuditBroker, deadline_s=_PATIENCE_S)
    audit_options.TIMEOUT_MS_DEFAULT = int(_PATIENCE_S * 1000)


def _overwrite_no_blocks() -> None:
    """In a node whose memory no test reads: each seal would otherwise overwrite all freed blocks four times."""
    memory._OBJECT_SIZES = range(0)
    memory._MALLOC_SIZES = ()


@contextlib.contextmanager
def snapshots_incomplete(node: local_node.LocalNode) -> Iterator[None]:
    """Have a stopped node lose the last chunk of every snapshot until the block ends, so that a kill interrupts the
    transfer however late it comes. The sender repeats the chunk."""
    assert not node.running, "a node reads its environment when it starts"
    hold_file = node.directory / "hold-snapshots"
    hold_file.touch()
    node.environment[_SNAPSHOT_HOLD_FILE] = str(hold_file)
    try:
        yield
    finally:
        hold_file.unlink()


def _drop_last_chunks(hold_file: Path) -> None:
    """In a node: ignore the last chunk of a snapshot while the file exists."""
    receive = SnapshotReceiver.received

    def received(receiver: SnapshotReceiver, sender: str, chunk: SnapshotChunk) -> None:
        if not (chunk.digest and hold_file.exists()):
            receive(receiver, sender, chunk)

    SnapshotReceiver.received = received  # type: ignore[assignment, method-assign]


def _added_directories(environment: dict[str, str]) -> list[str]:
    """Return what a node prepends to PYTHONPATH, such as a plugin's directory, if it can be added after the fork."""
    path = environment.get("PYTHONPATH", "")
    added = path.removesuffix(os.pathsep + os.environ.get("PYTHONPATH", ""))
    if added == path:
        return []
    directories = added.split(os.pathsep)
    if any(PathFinder.find_spec(name, directories) for name in ("holdfast", "sitecustomize")):
        return []
    return directories


class ForkedNode(subprocess.Popen[bytes]):
    """A process that the fork server started. It implements the part of Popen that tests use."""

    _child_created = False  # the fork server reaps the process

    def __init__(self, server: ForkServer, pid: int) -> None:
        self.pid = pid
        self.args = ()
        self.returncode = None
        self.stdin = self.stdout = self.stderr = None
        self._server = server

    def poll(self) -> int | None:
        if self.returncode is None:
            self.returncode = self._server.ask({"ended": self.pid})
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        from support.processes.pidfds import open_pidfd  # the server runs this file as a script, without `support`

        deadline = None if timeout is None else time.monotonic() + timeout
        pidfd = open_pidfd(self.pid) if self.returncode is None else None
        try:
            while (code := self.poll()) is None:
                left = None if deadline is None else deadline - time.monotonic()
                if left is not None and left <= 0:
                    raise subprocess.TimeoutExpired("holdfastd", timeout or 0)
                select.select([pidfd], [], [], left)
        finally:
            if pidfd is not None:
                os.close(pidfd)
        return code

    def send_signal(self, sig: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, sig)


class ForkServer:
    """The process that nodes are forked from. It exits with the test process."""

    def __init__(self) -> None:
        self._socket, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._one_at_a_time = threading.Lock()
        with theirs:
            # It inherits PYTHONPATH, through which `make mutants` selects a mutated copy of the source.
            self._process = subprocess.Popen([sys.executable, __file__], stdin=theirs, start_new_session=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        self._socket.close()
        self._process.wait()

    def ask(self, question: dict[str, Any], *files: int) -> Any:
        with self._one_at_a_time:
            socket.send_fds(self._socket, [json.dumps(question).encode()], files)
            answer = self._socket.recv(_MESSAGE_BYTES)
        assert answer, "the process that nodes are forked from has ended"
        return json.loads(answer)

    def spawn(self, command: list[str], log: int, environment: dict[str, str]) -> subprocess.Popen[bytes]:
        """Replaces `local_node._spawn`."""
        plain = command[:3] == local_node.daemon_command()
        added = _added_directories(environment)
        same = all(
            environment.get(name) == os.environ.get(name)
            for name in {*environment, *os.environ}
            if name.startswith(_READ_AT_START) and not (added and name == "PYTHONPATH")
        )
        if not plain or not same:
            return _spawn(command, log, environment)
        return ForkedNode(self, self.ask({"commands": [command[3:]], "environment": environment, "path": added}, log))

    def run(self, *commands: Sequence[str]) -> None:
        """Replaces `local_node._run_daemon`."""
        with tempfile.TemporaryFile() as printed:
            process = ForkedNode(
                self, self.ask({"commands": commands, "environment": {**os.environ}}, printed.fileno())
            )
            if process.wait():
                printed.seek(0)
                raise local_node.LocalClusterError(f"holdfastd {commands[0][0]} failed: {printed.read().decode()}")


def _serve(client: socket.socket) -> dict[str, Any] | None:
    """Fork a child for each request. A child returns its job; the server returns when its client exits."""
    while True:
        message, files, _flags, _address = socket.recv_fds(client, _MESSAGE_BYTES, 1)
        if not message:
            return None
        question = json.loads(message)
        if "ended" in question:
            pid, status = os.waitpid(question["ended"], os.WNOHANG)
            client.send(json.dumps(os.waitstatus_to_exitcode(status) if pid else None).encode())
            continue
        if (pid := os.fork()) == 0:
            client.close()
            os.setsid()
            with contextlib.suppress(PermissionError):  # unit tests could starve it into an election
                os.nice(-FIRST)
            for standard in (1, 2):
                os.dup2(files[0], standard)
            os.close(files[0])
            return dict(question)
        os.close(files[0])
        client.send(json.dumps(pid).encode())


def _main() -> None:
    for module in ("node", "lifecycle", "config_file", "configuration.preflight", "certificates.pki"):
        importlib.import_module(f"holdfast.server.{module}")

    signal.signal(signal.SIGINT, signal.default_int_handler)
    client = socket.socket(fileno=os.dup(0))
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    gc.freeze()  # keep these pages shared (copy-on-write)
    if (job := _serve(client)) is not None:
        os.environ.clear()
        os.environ.update(job["environment"])
        sys.path[:0] = job.get("path", [])
        _extend_audit_timeouts()
        if _PATIENT in os.environ:
            _extend_timeouts()
        _tolerate_slow_syncs()
        if OVERWRITE_MEMORY not in os.environ:
            _overwrite_no_blocks()
        if hold_file := os.environ.get(_SNAPSHOT_HOLD_FILE):
            _drop_last_chunks(Path(hold_file))
        for sys.argv[1:] in job["commands"]:
            try:
                main()
            except SystemExit as end:
                if end.code:
                    raise
        sys.stdout.flush()
        os._exit(0)  # interpreter shutdown would touch, and so copy, every inherited page


if __name__ == "__main__":
    _main()
