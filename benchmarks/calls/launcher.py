"""Runs a module and counts its Python calls on request: `launcher.py DIRECTORY -m MODULE [ARGUMENT]...`.

SIGUSR1 starts counting and SIGUSR2 stops it. Each is acknowledged by writing the counts to DIRECTORY/PID.json.
This file is run by path, also with older commits, so it imports only the standard library.
"""

import json
import os
import runpy
import signal
import sys
import threading
from collections import defaultdict
from pathlib import Path
from types import FrameType


def main() -> None:
    """Install the counter, then run the module."""
    _, directory, _, module, *arguments = sys.argv
    counts: defaultdict[tuple[str, str], int] = defaultdict(int)

    def count(frame: FrameType, event: str, _argument: object) -> None:
        if event == "call":  # also when a coroutine or a generator resumes
            counts[frame.f_globals.get("__name__", ""), frame.f_code.co_qualname] += 1

    def save() -> None:
        partial = Path(directory, f"{os.getpid()}.partial")
        partial.write_text(json.dumps({":".join(name): calls for name, calls in counts.copy().items()}))
        partial.replace(partial.with_suffix(".json"))

    def start(_number: int, _frame: FrameType | None) -> None:
        save()
        counts.clear()
        sys.setprofile(count)

    def stop(_number: int, _frame: FrameType | None) -> None:
        sys.setprofile(None)
        save()

    signal.signal(signal.SIGUSR1, start)
    signal.signal(signal.SIGUSR2, stop)
    threading.setprofile(count)
    sys.argv[1:] = arguments
    runpy.run_module(module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
