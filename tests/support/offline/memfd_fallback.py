"""Adds `os.memfd_create` to a Python that lacks it, such as conda-forge's. The workers of 0.8.0 and earlier need it.

Only processes that run a release's code import this module, so it hides no fault of the current build.
"""

import ctypes
import os


def _create(name: str, flags: int = 1) -> int:  # MFD_CLOEXEC
    descriptor = int(ctypes.CDLL(None, use_errno=True).memfd_create(name.encode(), flags))
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), "cannot create an in-memory file")
    return descriptor


vars(os).setdefault("memfd_create", _create)
