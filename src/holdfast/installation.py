"""What is installed here. `holdfastd`, `holdfast-chaos` and `holdfast-bench` begin in this file, so that a missing part
is one line that says what to install."""

from __future__ import annotations

import importlib
import importlib.util
import os
import sys

NODE = ("cryptography", "msgspec", "pysyncobj", "rocksdict", "structlog")
"""Some of what the extra `server` installs; a client alone has none of it."""

DISTRIBUTIONS = {"holdfast", "holdfast_client", "holdfast_secrets"}
"""Those whose files are the package `holdfast`. The first was this one's name, and is somebody else's on PyPI."""


def holdfastd() -> None:
    """A node."""
    _run("holdfastd", "holdfast.server.main", "server")


def holdfast_chaos() -> None:
    """The chaos harness, which runs nodes."""
    _run("holdfast-chaos", "holdfast.chaos.cli", "server,chaos")


def holdfast_bench() -> None:
    """The benchmarks, which run nodes."""
    _run("holdfast-bench", "holdfast.benchmarks.__main__", "server,bench")


def has_node() -> bool:
    """Whether a node can be run from this installation."""
    return importlib.util.find_spec("holdfast.server") is not None and not _missing()


def how_to_install(extras: str) -> str:
    """What to type for a part that is missing."""
    if importlib.util.find_spec("holdfast.server") is None:
        return f"Replace holdfast-client by holdfast-secrets[{extras}], as docs/getting-started/install.md says."
    return f"Type: pip install 'holdfast-secrets[{extras}]'"


def overlap() -> str:
    """What is wrong when two distributions wrote their files into this package; empty when there is one."""
    folder = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
    found = {name.partition("-")[0] for name in os.listdir(folder) if name.endswith(".dist-info")} & DISTRIBUTIONS
    if len(found) < 2:
        return ""
    names = " ".join(sorted(name.replace("_", "-") for name in found))
    return (
        f"{names.replace(' ', ' and ')} are installed in {folder}, and their files overwrite each other. "
        f"Type: pip uninstall {names}; then install Holdfast again as docs/getting-started/install.md says."
    )


def _run(command: str, module: str, extras: str) -> None:
    if wrong := overlap():
        sys.exit(f"{command}: {wrong}")
    if missing := _missing():
        sys.exit(f"{command}: not installed here: {', '.join(missing)}. {how_to_install(extras)}")
    importlib.import_module(module).main()


def _missing() -> list[str]:
    return [name for name in NODE if importlib.util.find_spec(name) is None]
