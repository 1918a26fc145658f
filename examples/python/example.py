"""Writes each line of standard input to a secret, reads it back, and watches the secret.

The client library fails over between nodes, retries writes idempotently, and resumes a broken watch.
"""

import os
import sys
import threading
import time
import traceback

from holdfast.client import Client, errors
from holdfast.client.results import KvEventKind


class Example:
    def __init__(self, client: Client, path: str) -> None:
        self.client = client
        self.path = path
        self.token = ""
        self.ttl_s = 0

    def log_in(self) -> None:
        auth = self.client.login_approle(require_env("ROLE_ID"), require_env("SECRET_ID")).auth
        assert auth is not None
        self.token = auth["client_token"]
        self.ttl_s = auth["lease_duration"]
        report("logged in")

    def renew_token(self) -> None:
        while True:
            time.sleep(self.ttl_s / 2)
            renewed = self.client.logical.write("auth/token/renew-self", {}).auth
            assert renewed is not None
            report("renewed the token")
            if renewed["lease_duration"] < self.ttl_s:  # the token is approaching its maximum TTL
                self.log_in()

    def write(self, value: str) -> int:
        return self.client.kv.put(self.path, {"value": value}).version

    def read(self) -> int:
        secret = self.client.kv.get(self.path)
        return secret.version  # secret.data is the secret, as a dict

    def watch(self) -> None:
        revision = 0
        while True:
            token = self.token
            try:
                with self.client.kv.watch([self.path], since=revision) as watch:
                    for event in watch.events():
                        if event.kind is KvEventKind.STANDING and revision == 0:
                            report(f"watch started at version {self.read()}")
                        elif event.kind not in (KvEventKind.STANDING, KvEventKind.HEARTBEAT):
                            report(f"watch reloaded version {self.read()}")
                        revision = event.revision
            except errors.HoldfastError as error:
                if not error.retryable and token == self.token:
                    raise


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit("usage: example.py PATH")
    example = Example(Client(), sys.argv[1])
    example.log_in()
    threading.excepthook = exit_on_error
    threading.Thread(target=example.renew_token, daemon=True).start()
    threading.Thread(target=example.watch, daemon=True).start()
    for line in sys.stdin:
        value = line.removesuffix("\n")
        report(f"wrote version {example.write(value)}")
        report(f"read version {example.read()}")


def exit_on_error(failure: threading.ExceptHookArgs) -> None:
    traceback.print_exception(failure.exc_value)
    os._exit(1)  # sys.exit would end only the failed thread


def report(line: str) -> None:
    """Print a line in one write, so that the output of threads is not interleaved."""
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def require_env(name: str) -> str:
    return os.environ.get(name) or sys.exit(f"set the environment variable {name}")


if __name__ == "__main__":
    main()
