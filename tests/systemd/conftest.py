"""The Debian package, and a fresh host on which it is not installed yet."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.contained.machine import Machine, contained_machine
from support.pytest_plugins.prerequisites import require

from systemd.debian_files import build_package, build_root
from systemd.debian_host import DebianHost, share


@pytest.fixture(scope="session")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    for name in ("root", "debootstrap", "dpkg-shlibdeps"):
        require(name)
    return build_package(tmp_path_factory.mktemp("package"))


@pytest.fixture
def machine(package: Path) -> Iterator[Machine]:
    root = build_root(package)
    with contained_machine() as machine:
        share(machine, {"root.tar": root, "holdfast.deb": package})
        yield machine


@pytest.fixture
def host(machine: Machine) -> Iterator[DebianHost]:
    host = DebianHost(machine, 1)
    yield host
    print(host.run("sudo journalctl -u holdfast -n 40 -o cat"))  # pytest shows this after a failure
