"""A helper process that reads the network state line by line and acknowledges each line once it is applied."""

import subprocess
import sys
import threading
from collections.abc import Sequence

from holdfast.chaos.hosts.contract import HostError
from holdfast.client.system.parent_watch import kill_on_exit


class HelperProcess:
    """Runs `python -m MODULE ARGUMENT...` until `close` is called or the harness exits."""

    def __init__(self, module: str, *arguments: str, keep: Sequence[int] = ()) -> None:
        self._module = module
        self._lock = threading.Lock()
        self._process = subprocess.Popen(
            [sys.executable, "-m", module, *arguments],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,
            pass_fds=keep,
        )
        kill_on_exit(self._process.pid)

    @property
    def pid(self) -> int:
        """The process's id."""
        return self._process.pid

    def send_line(self, line: bytes) -> bytes:
        """Send a line and return the response. Raises HostError if the helper has exited."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        with self._lock:
            try:
                self._process.stdin.write(line)
                self._process.stdin.flush()
            except BrokenPipeError:
                response = b""
            else:
                response = self._process.stdout.readline()
        if not response:
            raise HostError(f"{self._module} exited with status {self._process.wait(5)}; see stderr")
        return response.strip()

    def close(self) -> None:
        """Kill the process and close its pipes."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        if self._process.poll() is None:
            self._process.kill()
        self._process.wait()
        self._process.stdin.close()
        self._process.stdout.close()
