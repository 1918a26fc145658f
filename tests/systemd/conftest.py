"""The Linux packages, and a fresh host on which none is installed yet."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.contained.machine import Machine, contained_machine
from support.pytest_plugins.prerequisites import require

from systemd.debian_files import build_next_package, build_package, build_root
from systemd.debian_host import DebianHost, share


@pytest.fixture(scope="session")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    for name in ("root", "debootstrap", "go", "micromamba"):
        require(name)
    return build_package(tmp_path_factory.mktemp("package"))


@pytest.fixture(scope="session")
def next_package(package: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_next_package(package, tmp_path_factory.mktemp("next"))


@pytest.fixture
def release() -> int:
    """The hosts' version of Debian. A test can parametrize it."""
    return 12


@pytest.fixture
def machine(package: Path, release: int) -> Iterator[Machine]:
    root = build_root(package, release)
    with contained_machine() as machine:
        share(machine, {"root.tar": root, "holdfast.deb": package})
        yield machine


@pytest.fixture
def host(machine: Machine) -> Iterator[DebianHost]:
    host = DebianHost(machine, 1)
    yield host
    print(host.run("sudo journalctl -u holdfast -n 40 -o cat"))  # pytest shows this after a failure
