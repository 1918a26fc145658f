"""Runs simulated nodes on the last release's code, which is imported beside the current code under another name.

Both share `holdfast.proto`, so an error crosses the simulated network as it would a real one.
"""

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
from support.virtual.replication_sim import cluster, simulated_node
from support.virtual.replication_sim.cluster import Cluster

from holdfast.engines.database import DatabaseEngine
from holdfast.engines.kv import KvEngine
from holdfast.engines.ldap import LdapEngine

_REFERENCE = re.compile(r"""(from |import_module\(f?"|files\(")holdfast\b(?!\.proto)""")


@cache
def _install_package() -> str:
    """Make the release importable under a name of its own, with a simulated cluster, and return that name."""
    package = "holdfast_released"
    directory = Path(tempfile.mkdtemp(prefix="holdfast-renamed-"))
    atexit.register(shutil.rmtree, directory)
    shutil.copytree(
        source_path(LAST_RELEASE) / "holdfast",
        directory / package,
        ignore=shutil.ignore_patterns("chaos", "benchmarks", "proto", "__pycache__"),
    )
    shutil.copy(Path(cluster.__file__), directory / package / "simulated_cluster.py")
    shutil.copy(Path(simulated_node.__file__), directory / package / "simulated_node.py")
    for file in directory.rglob("*.py"):
        text = _REFERENCE.sub(rf"\1{package}", file.read_text())
        file.write_text(text.replace("\nimport holdfast\n", f"\nimport {package} as holdfast\n"))
    sys.path.append(str(directory))
    driver = importlib.import_module(f"{package}.simulated_node")
    importlib.import_module(f"{package}.simulated_cluster").SimulatedNode = driver.SimulatedNode
    return package


def current(code: Any) -> Any:
    return code


def released(code: Any) -> Any:
    """Return the last release's version of a module or class."""
    if not isinstance(code, ModuleType):
        return getattr(released(sys.modules[code.__module__]), code.__name__)
    name = "holdfast.simulated_cluster" if code is cluster else code.__name__
    return importlib.import_module(_install_package() + name.removeprefix("holdfast"))


def install(node: Cluster, version: Any) -> None:
    """Make a stopped node run the `current` or the `released` code, on the same disks."""
    node.__class__ = version(Cluster)
    node.engines = tuple(version(engine) for engine in (KvEngine, DatabaseEngine, LdapEngine))


def runs(node: Cluster, version: Any) -> bool:
    return type(node) is version(Cluster)
