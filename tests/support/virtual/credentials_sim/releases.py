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
    importlib.import_module(f"{_PACKAGE}.simulated_cluster")._create_certificates = cluster._create_certificates


def current(code: Any) -> Any:
    return code


def released(code: Any) -> Any:
    """Return the last release's version of a module or class."""
    _install_package()
    if not isinstance(code, ModuleType):
        return getattr(released(sys.modules[code.__module__]), code.__name__)
    name = ".simulated_cluster" if code is cluster else code.__name__.removeprefix("holdfast")
    return importlib.import_module(_PACKAGE + name)


def install(node: Cluster, version: Any) -> None:
    """Make a stopped node run the `current` or the `released` code, on the same disks."""
    node.__class__ = version(Cluster)
    node.engines = tuple(version(engine) for engine in (KvEngine, DatabaseEngine, LdapEngine))


def runs(node: Cluster, version: Any) -> bool:
    return type(node) is version(Cluster)
