"""A single client in its own process, for simulating a suspended machine: `python -m MODULE AWAY`.

Reads JSON lines (first the connection settings, then writes) and responds to each with one line. AWAY is an 8-byte
memory-mapped file with the number of seconds for which the machine was suspended. As on Linux, `time.monotonic`
excludes that time and CLOCK_BOOTTIME includes it.
"""

import json
import mmap
import struct
import sys
import time
from contextlib import suppress
from pathlib import Path


def main() -> None:
    """Perform the writes from standard input and print their outcomes."""
    with Path(sys.argv[1]).open("r+b") as file:
        away = mmap.mmap(file.fileno(), 8)
    real_monotonic = time.monotonic
    time.monotonic = lambda: real_monotonic() - struct.unpack("=d", away[:])[0]

    from holdfast.chaos.workload.recorded_call import outcome_of
    from holdfast.client import Client, ClientConfig, errors

    settings = json.loads(sys.stdin.readline())
    with Client(ClientConfig(settings["addresses"], settings["token"], Path(settings["ca_file"]))) as client:
        # Responses are dropped before the first write, so the client's connection and health check must precede it.
        with suppress(errors.NotFound):
            client.kv.get("absent")
        _respond({})
        for line in sys.stdin:
            request = json.loads(line)
            try:
                result = client.kv.put(request["path"], request["data"])
            except Exception as error:  # noqa: BLE001  every error is reported as the outcome
                _respond({"outcome": outcome_of(error, writes=True), "error": type(error).__name__})
            else:
                _respond({"outcome": "ok", "version": result.version})


def _respond(response: dict[str, object]) -> None:
    print(json.dumps(response), flush=True)  # noqa: T201  the harness reads stdout


if __name__ == "__main__":
    main()
