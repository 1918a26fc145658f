"""A pytest plugin that chooses the mode of the nodes that a test initializes.

The tests of engines and auth methods run in Vault mode, as every migrated cluster does, and a `CoreNode` then treats
their requests as those of Vault's API. With HOLDFAST_TEST_VAULT_MODE=off they run with the mode off, and as gRPC
requests, like all other tests. A test can choose with a marker:

    vault_mode(False)           it runs in this mode only
    recommended_mode            it runs in the same mode as the tests of engines
    both_modes                  it runs in each mode, which its argument `vault_mode` tells
    mode_difference(SUBJECT)    the same, for a test of a row of docs/reference/vault-mode.md
    each_api                    it runs with the mode off through Vault's API and gRPC; `vault_api` tells which

A test of a row also runs once for each API in the marker's `through`, by default Vault's and gRPC. `probed_api` names
it, and a `CoreNode` treats every request as one of that API. The test takes its expectation from `applies`, which is
computed from the row, so a row that names the wrong APIs fails. With the mode off, CI runs only Vault's API.

A cluster that a module's tests share keeps the mode of its first test, so mark the whole module.
"""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from holdfast.core.vault_mode.changes import CHANGES, Api

VARIABLE = "HOLDFAST_TEST_VAULT_MODE"
SETTING = "sys/config/vault-mode"
DEFAULT_APIS = ("vault", "grpc")

_DIRECTORIES = [path for name in ("engines", "auth") for path in Path(__file__).parents[2].glob(f"*/{name}")]

_is_vault_mode = False
_probed_api: Api | None = None


def is_vault_mode() -> bool:
    """Return the mode of the current test."""
    return _is_vault_mode


def current_api() -> Api | None:
    """Return the API through which the current test checks a row, or None for any other test."""
    return _probed_api


def selected_mode() -> bool:
    """Return the mode that the environment variable selects."""
    return os.environ.get(VARIABLE) != "off"


def _runs_in_both(item: pytest.Item) -> bool:
    return any(item.get_closest_marker(name) for name in ("both_modes", "mode_difference"))


def mode_of(item: pytest.Item) -> bool:
    """Return whether a test runs in Vault mode."""
    if _runs_in_both(item):
        return item.callspec.params["vault_mode"]
    if item.get_closest_marker("each_api"):
        return False
    if marker := item.get_closest_marker("vault_mode"):
        return marker.args[0]
    is_of_plugin = any(item.path.is_relative_to(path) for path in _DIRECTORIES)
    return selected_mode() and (is_of_plugin or item.get_closest_marker("recommended_mode") is not None)


@pytest.fixture
def vault_mode() -> bool:
    """Whether the test runs in Vault mode."""
    return is_vault_mode()


@pytest.fixture
def is_covered(request: pytest.FixtureRequest, probed_api: Api) -> bool:
    """Whether the test's rows cover the API of this run."""
    subjects = request.node.get_closest_marker("mode_difference").args
    covered = {probed_api in change.apis for change in CHANGES if change.subject in subjects}
    assert len(covered) == 1, "rows that cover different APIs need separate tests"
    return covered.pop()


@pytest.fixture
def applies(vault_mode: bool, is_covered: bool) -> bool:
    """Whether the manual promises the rows' column "on" for this run."""
    return vault_mode and is_covered


def pytest_configure(config: pytest.Config) -> None:
    if os.environ.get(VARIABLE, "on") not in ("on", "off"):
        raise pytest.UsageError(f"{VARIABLE} must be on or off")
    config.addinivalue_line("markers", "vault_mode(enabled): the nodes of the test start in this mode")
    config.addinivalue_line("markers", f"recommended_mode: runs in Vault mode, unless {VARIABLE} is off")
    config.addinivalue_line("markers", "both_modes: runs with Vault mode off and on")
    config.addinivalue_line("markers", "each_api: runs through Vault's API and gRPC, with Vault mode off")
    config.addinivalue_line("markers", "mode_difference(*subjects, through): checks these rows of vault-mode.md")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    marker = metafunc.definition.get_closest_marker("mode_difference")
    if marker and (apis := marker.kwargs.get("through", DEFAULT_APIS)):
        runs = [pytest.param(True, Api(api), id=f"on-{api}") for api in apis]
        for api in apis:
            marks = () if api == Api.VAULT else pytest.mark.exhaustive
            runs.append(pytest.param(False, Api(api), id=f"off-{api}", marks=marks))
        metafunc.parametrize(("vault_mode", "probed_api"), runs)
    elif _runs_in_both(metafunc.definition):
        metafunc.parametrize("vault_mode", [False, True], ids=["off", "on"])
    elif metafunc.definition.get_closest_marker("each_api"):
        metafunc.parametrize("vault_api", [True, False], ids=["vault", "grpc"])


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[object]:
    """Set the mode before the fixtures of any scope are created."""
    global _is_vault_mode, _probed_api
    _is_vault_mode = mode_of(item)
    _probed_api = item.callspec.params.get("probed_api") if _runs_in_both(item) else None
    if item.get_closest_marker("each_api"):
        _probed_api = Api.VAULT if item.callspec.params["vault_api"] else Api.GRPC
    try:
        return (yield)
    finally:
        _is_vault_mode = False
        _probed_api = None
