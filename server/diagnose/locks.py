"""Tests whether another process holds a file lock."""

import fcntl
import os
from pathlib import Path


def held_by_a_process(path: Path) -> bool | None:
    """Return whether the lock is held, or None if that cannot be determined. A missing file counts as unlocked."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return False
    except OSError:
        return None
    try:
        # A shared lock, so that two concurrent checks do not detect each other.
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except OSError:
        return None
    finally:
        os.close(descriptor)
    return False
