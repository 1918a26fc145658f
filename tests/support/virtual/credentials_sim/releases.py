"""Runs simulated nodes on the last release's code, which is imported beside the current code under another name.

Both share `holdfast.proto`, so an error crosses the simulated network as it would a real one.
"""

from __future__ import annotations

import atexit
import importlib
import re
import shutil
import sys
import tempfile
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import Any

from support.released import LAST_RELEASE, source_path
from support.virtual.replication_sim import cluster
from support.virtual.replication_sim.cluster import Cluster

from holdfast.engines.database import DatabaseEngine
from holdfast.engines.kv import KvEngine
from holdfast.engines.ldap import LdapEngine

_PACKAGE = "holdfast_released"
_MOVED = {
    cluster.__name__: "holdfast.simulated_cluster",
    "holdfast.server.audit.settings": "holdfast.server.audit_settings",
}
"""The release's names of the modules that the simulations patch."""

_REFERENCE = re.compile(r"""(from |import_module\(f?"|files\(")holdfast\b(?!\.proto)""")


@cache
def _install_package() -> None:
    directory = Path(tempfile.mkdtemp(prefix="holdfast-renamed-"))
    atexit.register(shutil.rmtree, directory)
    shutil.copytree(
        source_path(LAST_RELEASE) / "holdfast",
        directory / _PACKAGE,
        ignore=shutil.ignore_patterns("chaos", "benchmarks", "proto", "__pycache__"),
    )
    shutil.copy(Path(cluster.__file__), directory / _PACKAGE / "simulated_cluster.py")
    for file in directory.rglob("*.py"):
        text = _REFERENCE.sub(rf"\1{_PACKAGE}", file.read_text())
        file.write_text(text.replace("\nimport holdfast\n", f"\nimport {_PACKAGE} as holdfast\n"))
    sys.path.append(str(directory))
    driver = importlib.import_module("support.virtual.credentials_sim.released_node")
    importlib.import_module(f"{_PACKAGE}.simulated_cluster").SimulatedNode = driver.ReleasedNode


def current(code: Any) -> Any:
    return code


def released(code: Any) -> Any:
    """Return the last release's version of a module or class."""
    _install_package()
    if not isinstance(code, ModuleType):
        return getattr(released(sys.modules[code.__module__]), code.__name__)
    name = _MOVED.get(code.__name__, code.__name__).removeprefix("holdfast")
    return importlib.import_module(_PACKAGE + name)


def install(node: Cluster, version: Any) -> None:
    """Make a stopped node run the `current` or the `released` code, on the same disks."""
    node.__class__ = version(Cluster)
    node.engines = tuple(version(engine) for engine in (KvEngine, DatabaseEngine, LdapEngine))


def runs(node: Cluster, version: Any) -> bool:
    return type(node) is version(Cluster)
