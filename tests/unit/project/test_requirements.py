"""The declared dependencies agree with the lock files, which are what the tests run on."""

import re
import tomllib

import pytest
from packaging.requirements import Requirement
from support.pytest_plugins.prerequisites import ROOT

PROJECTS = ("pyproject.toml", "packaging/client/pyproject.toml")


def pins(lock: str) -> dict[str, str]:
    return dict(re.findall(r"^([\w.-]+)==(\S+)", (ROOT / "requirements" / f"{lock}.txt").read_text(), re.MULTILINE))


def declared(path: str) -> list[Requirement]:
    """What users can install: everything but the development tools."""
    project = tomllib.loads((ROOT / path).read_text())["project"]
    extras = [texts for name, texts in project["optional-dependencies"].items() if name != "dev"]
    return [Requirement(text) for texts in (project["dependencies"], *extras) for text in texts]


@pytest.mark.parametrize("path", PROJECTS)
def test_every_dependency_has_a_lower_bound_that_is_tested(path: str) -> None:
    lowest, dev = pins("lowest"), pins("dev")
    for requirement in declared(path):
        bounds = [one.version for one in requirement.specifier if one.operator in (">=", "==")]
        assert bounds == [lowest.get(requirement.name) or dev[requirement.name]], requirement
        assert dev[requirement.name] in requirement.specifier


def test_the_client_has_the_same_bounds_in_both_distributions() -> None:
    whole, client = map(declared, PROJECTS)
    assert set(client) <= set(whole)


@pytest.mark.parametrize("lock", ["run", "full"])
def test_a_server_is_installed_with_the_tested_versions(lock: str) -> None:
    assert pins(lock)
    assert pins(lock).items() <= pins("dev").items()


def test_the_demo_cluster_has_the_postgresql_driver() -> None:
    assert {"psycopg", "psycopg-binary"} <= pins("run").keys()


def test_the_stubs_are_generated_for_the_oldest_supported_runtime() -> None:
    assert [pins("proto")[name] for name in ("grpcio", "protobuf")] == [
        pins("lowest")[name] for name in ("grpcio", "protobuf")
    ]
    stubs = list((ROOT / "proto/v1").glob("*_pb2.py"))
    assert stubs
    for stub in stubs:
        assert f"# Protobuf Python Version: {pins('lowest')['protobuf']}\n" in stub.read_text(), "run 'make proto'"


def test_lock_files_contain_no_index_url() -> None:
    """pip-compile can copy the settings of the machine that it runs on."""
    locks = list((ROOT / "requirements").glob("*.txt"))
    assert locks
    for lock in locks:
        assert not re.findall(r"^-.*", lock.read_text(), re.MULTILINE), lock.name


@pytest.mark.parametrize("path", PROJECTS)
def test_cryptography_is_limited_to_the_tested_major_version(path: str) -> None:
    """Its compatibility policy exempts `hazmat.asn1`, which a node imports."""
    following = int(pins("dev")["cryptography"].partition(".")[0]) + 1
    specifiers = [requirement.specifier for requirement in declared(path) if requirement.name == "cryptography"]
    assert specifiers
    assert not any(f"{following}.0.0" in specifier for specifier in specifiers)
