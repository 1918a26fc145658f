"""Removes a folder after the parent process exits. Usage: `cleanup.py FOLDER`, with a pipe as standard input.

It runs by path in isolated mode, so it may import only the standard library.
"""

import shutil
import sys
import time
from pathlib import Path

TRIES = 100
"""The number of attempts, 0.1 s apart: processes that are still exiting may write to the folder."""


def tidy(folder: Path) -> None:
    """Wait for the end of standard input, then remove the folder."""
    sys.stdin.buffer.read()
    for _ in range(TRIES):
        shutil.rmtree(folder, ignore_errors=True)
        if not folder.exists():
            return
        time.sleep(0.1)
    sys.exit(f"{folder} could not be removed")


if __name__ == "__main__":
    tidy(Path(sys.argv[1]))
