"""Runs simulated nodes on a release's code, which is imported beside the current code under another name.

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

_MOVED = {
    cluster.__name__: "holdfast.simulated_cluster",
    "holdfast.server.audit.settings": "holdfast.server.audit_settings",
    "holdfast.server.process.disk": "holdfast.server.disk",
}
"""The release's names of the modules that the simulations patch."""

_REFERENCE = re.compile(r"""(from |import_module\(f?"|files\(")holdfast\b(?!\.proto)""")


@cache
def _install_package(release: str) -> str:
    """Make a release importable under a name of its own, with a simulated cluster, and return that name."""
    package = f"holdfast_{release.replace('.', '_')}"
    directory = Path(tempfile.mkdtemp(prefix="holdfast-renamed-"))
    atexit.register(shutil.rmtree, directory)
    shutil.copytree(
        source_path(release) / "holdfast",
        directory / package,
        ignore=shutil.ignore_patterns("chaos", "benchmarks", "proto", "__pycache__"),
    )
    shutil.copy(Path(cluster.__file__), directory / package / "simulated_cluster.py")
    shutil.copy(Path(__file__).with_name("released_node.py"), directory / package)
    for file in directory.rglob("*.py"):
        text = _REFERENCE.sub(rf"\1{package}", file.read_text())
        file.write_text(text.replace("\nimport holdfast\n", f"\nimport {package} as holdfast\n"))
    sys.path.append(str(directory))
    driver = importlib.import_module(f"{package}.released_node")
    importlib.import_module(f"{package}.simulated_cluster").SimulatedNode = driver.ReleasedNode
    return package


def current(code: Any) -> Any:
    return code


def released(code: Any, release: str = LAST_RELEASE) -> Any:
    """Return a release's version of a module or class."""
    if not isinstance(code, ModuleType):
        return getattr(released(sys.modules[code.__module__], release), code.__name__)
    name = _MOVED.get(code.__name__, code.__name__).removeprefix("holdfast")
    return importlib.import_module(_install_package(release) + name)


def install(node: Cluster, version: Any) -> None:
    """Make a stopped node run the `current` or the `released` code, on the same disks."""
    node.__class__ = version(Cluster)
    node.engines = tuple(version(engine) for engine in (KvEngine, DatabaseEngine, LdapEngine))


def runs(node: Cluster, version: Any) -> bool:
    return type(node) is version(Cluster)
