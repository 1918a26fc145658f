"""A read returns what was written, as in Vault, for the parameters in Vault's OpenAPI document."""

import random

import pytest
from support.differential import Servers
from support.differential.imported_read_back import compare_imported
from support.differential.read_back import FOLDER, compare_read_back, load_cases, parse_cases, stored_objects

MOUNTS = sorted(path.stem for path in FOLDER.glob("*.yaml"))


def compare(servers: Servers, name: str, draw: random.Random | None) -> None:
    with load_cases(name) as cases, servers.compare("read-back", *cases.known) as api:
        assert compare_read_back(api, cases, draw=draw) > 0


COMMON_MOUNTS = ("auth-approle", "auth-jwt", "auth-kubernetes", "auth-token", "database", "kv-v2", "pki", "transit")


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=() if name in COMMON_MOUNTS else pytest.mark.exhaustive) for name in MOUNTS]
)
def test_some_parameters_read_back_as_in_vault(servers: Servers, name: str) -> None:
    compare(servers, name, random.Random(name))


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.parametrize("name", MOUNTS)
def test_all_parameters_read_back_as_in_vault(servers: Servers, name: str) -> None:
    compare(servers, name, None)


@pytest.mark.exhaustive
@pytest.mark.slow
def test_some_parameters_survive_a_snapshot_import(servers: Servers) -> None:
    compare_imported(servers, MOUNTS, draw=random.Random(1))


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.timeout(1800)
def test_all_parameters_survive_a_snapshot_import(servers: Servers) -> None:
    compare_imported(servers, MOUNTS, draw=None)


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.timeout(1800)
def test_some_parameters_survive_a_rollback_to_vault(servers: Servers) -> None:
    compare_imported(servers, MOUNTS, draw=random.Random(1), roll_back=True)


def test_every_stored_object_is_compared_or_listed_as_uncovered(servers: Servers) -> None:
    files = [parse_cases(name) for name in MOUNTS]
    with servers.compare("read-back") as api:
        uncovered = {path for path in stored_objects(api) if not any(cases.of(path) for cases in files)}
    lines = (FOLDER / "uncovered.txt").read_text().splitlines()
    listed = {line for line in lines if line and not line.startswith("#")}
    assert not uncovered - listed, f"cover these in a YAML file of {FOLDER}: {' '.join(sorted(uncovered - listed))}"
    assert not listed - uncovered, f"remove these from uncovered.txt: {' '.join(sorted(listed - uncovered))}"
