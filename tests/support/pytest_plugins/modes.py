"""A pytest plugin that chooses the mode of the nodes that a test initializes.

The tests of engines and auth methods run in Vault mode, as every migrated cluster does, and a `CoreNode` then treats
their requests as those of Vault's API. With HOLDFAST_TEST_VAULT_MODE=off they run with the mode off, and as gRPC
requests, like all other tests. A test can choose with a marker:

    vault_mode(False)           it runs in this mode only
    both_modes                  it runs in each mode, which its argument `vault_mode` tells
    mode_difference(SUBJECT)    the same, for a test of a row of docs/reference/vault-mode.md

A cluster that a module's tests share keeps the mode of its first test, so mark the whole module.
"""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

VARIABLE = "HOLDFAST_TEST_VAULT_MODE"
SETTING = "sys/config/vault-mode"

_DIRECTORIES = [path for name in ("engines", "auth") for path in Path(__file__).parents[2].glob(f"*/{name}")]

_is_vault_mode = False


def is_vault_mode() -> bool:
    """Return the mode of the current test."""
    return _is_vault_mode


def _runs_in_both(item: pytest.Item) -> bool:
    return any(item.get_closest_marker(name) for name in ("both_modes", "mode_difference"))


def mode_of(item: pytest.Item) -> bool:
    """Return whether a test runs in Vault mode."""
    if _runs_in_both(item):
        return item.callspec.params["vault_mode"]
    if marker := item.get_closest_marker("vault_mode"):
        return marker.args[0]
    return os.environ.get(VARIABLE) != "off" and any(item.path.is_relative_to(path) for path in _DIRECTORIES)


@pytest.fixture
def vault_mode() -> bool:
    """Whether the test runs in Vault mode."""
    return is_vault_mode()


def pytest_configure(config: pytest.Config) -> None:
    if os.environ.get(VARIABLE, "on") not in ("on", "off"):
        raise pytest.UsageError(f"{VARIABLE} must be on or off")
    config.addinivalue_line("markers", "vault_mode(enabled): the nodes of the test start in this mode")
    config.addinivalue_line("markers", "both_modes: runs with Vault mode off and on")
    config.addinivalue_line("markers", "mode_difference(*subjects): checks these rows of vault-mode.md in both modes")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if _runs_in_both(metafunc.definition):
        metafunc.parametrize("vault_mode", [False, True], ids=["off", "on"])


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[object]:
    """Set the mode before the fixtures of any scope are created."""
    global _is_vault_mode
    _is_vault_mode = mode_of(item)
    try:
        return (yield)
    finally:
        _is_vault_mode = False
