"""A private rsyslogd with its files in one folder. It does not use the system socket."""

import contextlib
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from support.pytest_plugins.prerequisites import require

from holdfast.client.local.node import free_ports

_CONFIGURATION = """
global(workDirectory="{folder}" maxMessageSize="256k")
module(load="imuxsock" SysSock.Use="off")
module(load="imtcp")
module(load="imudp")
input(type="imuxsock" Socket="{folder}/log" CreatePath="off" RateLimit.Interval="0")
input(type="imtcp" port="{port}" address="127.0.0.1")
input(type="imudp" port="{port}" address="127.0.0.1")
template(name="whole" type="string" string="%timestamp:::date-rfc3339% %hostname% %syslogtag%%msg%\\n")
*.* action(type="omfile" file="{folder}/messages" template="whole")
"""


@dataclass
class Rsyslog:
    """socket: the Unix socket. port: TCP and UDP on 127.0.0.1. messages: the file of received messages."""

    folder: Path
    port: int
    process: subprocess.Popen[bytes] | None = None
    configuration: str = _CONFIGURATION

    @property
    def socket(self) -> Path:
        return self.folder / "log"

    @property
    def messages(self) -> Path:
        return self.folder / "messages"

    def start(self) -> None:
        found = require("rsyslogd")
        configuration = self.folder / "rsyslog.conf"
        configuration.write_text(self.configuration.format(folder=self.folder, port=self.port))
        arguments = [found, "-n", "-f", str(configuration), "-i", str(self.folder / "pid")]
        with (self.folder / "output").open("ab") as output:
            self.process = subprocess.Popen(arguments, stdout=output, stderr=output)

    def stop(self) -> None:
        if self.process is not None:
            self.process.terminate()
            try:
                self.process.wait(timeout=30)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
            self.process = None

    def listens(self) -> bool:
        """Whether the daemon accepts messages."""
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port), timeout=5):
            return self.socket.exists()
        return False


@contextlib.contextmanager
def rsyslog(folder: Path) -> Iterator[Rsyslog]:
    """A daemon that ends with the block. Wait until it `listens`."""
    [port] = free_ports(1)  # no outgoing connection takes this port while the daemon is down
    daemon = Rsyslog(folder, port)
    daemon.start()
    try:
        yield daemon
    finally:
        daemon.stop()
