"""Entry points of `holdfastd`, `holdfast-chaos` and `holdfast-bench`, which check the installation first.

A missing extra then causes a one-line error that says what to install, instead of an ImportError.
"""

import importlib
import importlib.util
import os
import sys

NODE = ("cryptography", "msgspec", "pysyncobj", "rocksdict", "structlog")
"""Modules that the `server` extra installs and a client-only installation lacks."""

DISTRIBUTIONS = {"holdfast", "holdfast_client", "holdfast_secrets"}
"""Distributions that install the `holdfast` package. `holdfast`, the name in 0.1.0, is another project on PyPI."""


def holdfastd() -> None:
    """Run the `holdfastd` command."""
    _run("holdfastd", "holdfast.server.main", "server")


def holdfast_chaos() -> None:
    """Run the `holdfast-chaos` command."""
    _run("holdfast-chaos", "holdfast.chaos.cli", "server,chaos")


def holdfast_bench() -> None:
    """Run the `holdfast-bench` command."""
    _run("holdfast-bench", "holdfast.benchmarks.__main__", "server,bench")


def has_node() -> bool:
    """Return whether this installation can run a node."""
    return importlib.util.find_spec("holdfast.server") is not None and not _missing()


def how_to_install(extras: str) -> str:
    """Return instructions for installing the comma-separated `extras`."""
    if importlib.util.find_spec("holdfast.server") is None:
        return f"Replace holdfast-client by holdfast-secrets[{extras}], as docs/getting-started/install.md says."
    return f"Type: pip install 'holdfast-secrets[{extras}]'"


def overlap() -> str:
    """Return an error message if several distributions installed the `holdfast` package, otherwise an empty string."""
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
    if sys.platform == "win32":
        sys.exit(f"{command} needs Unix and is not available on Windows. Use WSL or a Linux machine.")
    if wrong := overlap():
        sys.exit(f"{command}: {wrong}")
    if missing := _missing():
        sys.exit(f"{command}: not installed here: {', '.join(missing)}. {how_to_install(extras)}")
    importlib.import_module(module).main()


def _missing() -> list[str]:
    return [name for name in NODE if importlib.util.find_spec(name) is None]
