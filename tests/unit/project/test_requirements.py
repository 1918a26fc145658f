"""The declared dependencies agree with the lock files, which are what the tests run on."""

import re
import subprocess
import sys
import tomllib

import pytest
from packaging.requirements import Requirement
from support.locks import list_pins
from support.pytest_plugins.prerequisites import ROOT, require

PROJECTS = ("pyproject.toml", "packaging/client/pyproject.toml")
LOCKED_DIRECTORIES = (".", "requirements/lowest")


def declared(path: str) -> list[Requirement]:
    """What users can install."""
    project = tomllib.loads((ROOT / path).read_text())["project"]
    extras = project["optional-dependencies"].values()
    return [Requirement(text) for texts in (project["dependencies"], *extras) for text in texts]


@pytest.mark.parametrize("path", PROJECTS)
def test_every_dependency_has_a_lower_bound_that_is_tested(path: str) -> None:
    lowest, dev = list_pins("lowest"), list_pins("dev")
    for requirement in declared(path):
        bounds = [one.version for one in requirement.specifier if one.operator in (">=", "==")]
        assert bounds == [lowest.get(requirement.name) or dev[requirement.name]], requirement
        assert dev[requirement.name] in requirement.specifier


def test_the_client_has_the_same_bounds_in_both_distributions() -> None:
    whole, client = map(declared, PROJECTS)
    assert set(client) <= set(whole)


def test_the_demo_cluster_has_the_postgresql_driver() -> None:
    assert {"psycopg", "psycopg-binary"} <= list_pins("run").keys()


def test_the_stubs_are_generated_for_the_oldest_supported_runtime() -> None:
    assert [list_pins("proto")[name] for name in ("grpcio", "protobuf")] == [
        list_pins("lowest")[name] for name in ("grpcio", "protobuf")
    ]
    stubs = list((ROOT / "proto/v1").glob("*_pb2.py"))
    assert stubs
    for stub in stubs:
        assert f"# Protobuf Python Version: {list_pins('lowest')['protobuf']}\n" in stub.read_text(), "run 'make proto'"


@pytest.mark.parametrize("directory", LOCKED_DIRECTORIES)
def test_lock_has_only_hashed_files_of_the_public_index(directory: str) -> None:
    """uv records the mirror or the directory of wheels that it is configured with."""
    text = (ROOT / directory / "uv.lock").read_text()
    assert set(re.findall(r'"(\w+://[^/"]*)', text)) == {"https://pypi.org", "https://files.pythonhosted.org"}
    for package in tomllib.loads(text)["package"]:
        if not package["name"].startswith("holdfast-"):
            assert package["source"]["registry"].startswith("https://"), package["name"]
            files = package.get("wheels", []) + ([package["sdist"]] if "sdist" in package else [])
            assert {file["hash"].partition(":")[0] for file in files} == {"sha256"}, package["name"]


@pytest.mark.parametrize("directory", LOCKED_DIRECTORIES)
def test_lock_matches_the_declared_dependencies(directory: str) -> None:
    command = [require("uv"), "lock", "--check", "--offline", "--no-cache", "--no-build-isolation"]
    environment = {"UV_PYTHON": sys.executable}  # without the settings of a mirror
    done = subprocess.run(command, cwd=ROOT / directory, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"run 'make lock': {done.stderr}"


@pytest.mark.parametrize("path", PROJECTS)
def test_cryptography_is_limited_to_the_tested_major_version(path: str) -> None:
    """Its compatibility policy exempts `hazmat.asn1`, which a node imports."""
    following = int(list_pins("dev")["cryptography"].partition(".")[0]) + 1
    specifiers = [requirement.specifier for requirement in declared(path) if requirement.name == "cryptography"]
    assert specifiers
    assert not any(f"{following}.0.0" in specifier for specifier in specifiers)
