"""Keeps the test process, and every Python process below it, away from the default endpoints of clouds.

Generated requests, such as the conformance kit's, can clear an endpoint. Its default then does not resolve.
"""

import functools
import os
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from support.offline import sitecustomize

FOLDER = str(Path(sitecustomize.__file__).parent)
"""The PYTHONPATH entry that applies the block. A command that sets PYTHONPATH itself must include it."""


def _python_path(environment: Mapping[str, str]) -> str:
    entries = [entry for entry in environment.get("PYTHONPATH", "").split(os.pathsep) if entry]
    return os.pathsep.join(entries if FOLDER in entries else [*entries, FOLDER])


_start = subprocess.Popen.__init__


@functools.wraps(_start)
def _start_offline(process: Any, *more: Any, env: Mapping[str, str] | None = None, **named: Any) -> None:
    """Apply the block also to a process that gets an environment of its own."""
    _start(process, *more, env=None if env is None else {**env, "PYTHONPATH": _python_path(env)}, **named)


os.environ["PYTHONPATH"] = _python_path(os.environ)
subprocess.Popen.__init__ = _start_offline  # type: ignore[assignment, method-assign]
