"""AWS KMS on moto's server, with simulated outages."""

import contextlib
import signal
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from support.processes.partition import CuttableRelay
from support.servers.moto_server import moto_server

from holdfast.client.local.node import LOOPBACK


@dataclass
class MotoKms:
    """endpoint: the address of a relay that can be cut. client: bypasses the relay."""

    process: subprocess.Popen[bytes]
    relay: CuttableRelay
    client: Any = field(repr=False)

    @property
    def endpoint(self) -> str:
        return f"http://{LOOPBACK}:{self.relay.port}"

    def make_key(self) -> str:
        return str(self.client.create_key()["KeyMetadata"]["KeyId"])

    def freeze(self) -> None:
        self.process.send_signal(signal.SIGSTOP)

    def thaw(self) -> None:
        self.process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def moto_kms() -> Iterator[MotoKms]:
    """Run a server until the block ends."""
    with moto_server() as server:
        relay = CuttableRelay(server.port)
        try:
            yield MotoKms(server.process, relay, server.client("kms"))
        finally:
            server.process.send_signal(signal.SIGCONT)
            relay.close()
