"""The entry point of a worker process: `python -m holdfast.server.workers LINK PARENT`. Only a node starts it.

LINK is the inherited descriptor of the link, and PARENT is the id of the node's main process.
"""

import ctypes
import gc
import os
import signal
import sys
from typing import NoReturn

_PR_SET_PDEATHSIG = 1  # linux/prctl.h


def main() -> NoReturn:
    """Tie this process to the main process, then run the worker."""
    link, parent = map(int, sys.argv[1:])
    # Service managers and terminals signal every process of a node. The main process decides what follows.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    # A stopped worker would not notice that its link has closed, and would keep the keys and the port.
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != parent:
        sys.exit(1)
    gc.set_threshold(500_000)  # imports create many objects, none of them garbage

    from holdfast.server.process.event_loop import run_process
    from holdfast.server.workers.worker import run

    sys.exit(run_process(run(link)))


if __name__ == "__main__":
    main()
