"""A client on a separate machine that is suspended while a write is in flight."""

import contextlib
import json
import select
import signal
import struct
import subprocess
import sys
from pathlib import Path
from typing import Any

from holdfast.chaos.hosts.contract import Capability, Link
from holdfast.chaos.nemesis.contract import FaultError, Injection, fault
from holdfast.chaos.world import World
from holdfast.client import errors
from holdfast.client.system.parent_watch import kill_on_exit

MACHINE = "laptop"
"""The machine's name in links and in the history."""

RESPONSE_TIMEOUT_S = 60.0
"""The timeout for the client's response, in seconds: twice the call timeout."""

_MODULE = "holdfast.chaos.workload.lone_client"


@fault("suspend a client that is writing", Capability.NETNS, Capability.DROP_ONEWAY)
def suspended_client(world: World, key: str) -> Injection:
    """Suspend a client's machine after its write of "old" is applied but before the response arrives.

    On healing, another client writes "new"; then the machine resumes and its client continues the call.

    The cluster deduplicates retried writes for two minutes. After that, the client behaves correctly only if it knows
    how long it was suspended.
    """
    away = world.folder / f"{MACHINE}.away"
    away.write_bytes(bytes(8))
    laptop = _Laptop(world, away)
    nodes = list(world.cluster.nodes)
    release = [world.links.cut({Link(node_id, MACHINE) for node_id in nodes})]
    write = world.history.invoke(MACHINE, "write", key=key, value="old")
    laptop.send_line({"path": key, "data": {"v": "old"}})
    if not world.until(lambda: _value(world, key) == "old", RESPONSE_TIMEOUT_S):
        raise FaultError("the write of the client that was to be suspended did not take effect")
    laptop.process.send_signal(signal.SIGSTOP)
    since_ns = world.clock.now_ns()
    release.append(world.links.cut({Link(MACHINE, node_id) for node_id in nodes}))

    def wake() -> None:
        with contextlib.closing(laptop):
            other = world.history.invoke("awake", "write", key=key, value="new")
            with world.cluster.client(timeout_s=RESPONSE_TIMEOUT_S) as client:
                world.history.complete(other, "ok", version=client.kv.put(key, {"v": "new"}).version)
            for restore in release:
                restore()
            laptop.wake((world.clock.now_ns() - since_ns) / 1e9)
            response = laptop.read_response()
            world.history.complete(
                write, response["outcome"], version=response.get("version"), error=response.get("error", "")
            )

    return Injection([], wake)


class _Laptop:
    """The client process, in its own network namespace."""

    def __init__(self, world: World, away: Path) -> None:
        self._away = away
        self.process = subprocess.Popen(
            [*world.cluster.machine(MACHINE), sys.executable, "-m", _MODULE, str(away)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        kill_on_exit(self.process.pid)
        nodes = world.cluster.nodes.values()
        self.send_line(
            {
                "addresses": [node.api_address for node in nodes],
                "token": world.cluster.token,
                "ca_file": str(world.cluster.certs_dir / "ca.crt"),
            }
        )
        self.read_response()

    def send_line(self, line: object) -> None:
        """Send a line to the client process."""
        assert self.process.stdin is not None
        self.process.stdin.write(json.dumps(line) + "\n")
        self.process.stdin.flush()

    def read_response(self) -> dict[str, Any]:
        """Wait for the next line. Raises FaultError."""
        assert self.process.stdout is not None
        ready, _, _ = select.select([self.process.stdout], [], [], RESPONSE_TIMEOUT_S)
        line = self.process.stdout.readline() if ready else ""
        if not line:
            raise FaultError(f"the client on the separate machine did not respond within {RESPONSE_TIMEOUT_S:.0f} s")
        response: dict[str, Any] = json.loads(line)
        return response

    def wake(self, away_s: float) -> None:
        """Resume the process, simulating a suspension of `away_s` seconds."""
        self._away.write_bytes(struct.pack("=d", away_s))
        self.process.send_signal(signal.SIGCONT)

    def close(self) -> None:
        """Kill the process."""
        self.process.kill()
        self.process.communicate()


def _value(world: World, key: str) -> str | None:
    with contextlib.suppress(errors.HoldfastError), world.cluster.client() as client:
        data = client.kv.get(key).data
        return None if data is None else str(data["v"])
    return None
