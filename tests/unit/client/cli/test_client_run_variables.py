"""The environment of `holdfast run`: no field silently overwrites another field or PATH."""

from collections.abc import Mapping
from typing import Any
from unittest import mock

import pytest

from holdfast.client.cli import main
from holdfast.client.cli.app import App
from holdfast.client.cli.commands import run
from holdfast.client.cli.commands.run import EnvBinding
from holdfast.client.cli.kv.requests import SecretLocation
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import NotFound

DB = {"password": "one", "user-name": "ada"}
API = {"password": "two", "url": "u"}


def variables(*wanted: EnvBinding, **secrets: Mapping[str, Any]) -> Mapping[str, str]:
    def fields(_mount: str, name: str, *, versioned: bool) -> Mapping[str, Any]:
        assert versioned
        if not secrets[name]:
            raise NotFound("no secret is stored at this path")
        return secrets[name]

    known = mock.Mock(fields=fields)
    places = {name: SecretLocation("secret", name, versioned=True) for name in secrets}
    return run._read(known, places, wanted)


WHOLE = EnvBinding("", "db", ""), EnvBinding("", "api", "")


@pytest.mark.parametrize(
    ("api", "reason"),
    [
        (API, "two fields map to PASSWORD"),
        ({"Password": "x"}, "PASSWORD"),
        ({"path": "/v1"}, "would overwrite the PATH variable"),
    ],
)
def test_field_that_would_replace_another_or_path_is_rejected(api: Mapping[str, str], reason: str) -> None:
    with pytest.raises(LocalError, match=reason):
        variables(*WHOLE, db=DB, api=api)


def test_explicit_variable_binding_takes_precedence() -> None:
    expected = {"PASSWORD": "two", "USER_NAME": "ada", "URL": "u"}
    for wanted in (
        [*WHOLE, EnvBinding("PASSWORD", "api", "password")],
        [EnvBinding("PASSWORD", "api", "password"), *WHOLE],
    ):
        assert variables(*wanted, db=DB, api=API) == expected
    assert variables(*WHOLE, db=DB, api={"password": "one"}) == {"PASSWORD": "one", "USER_NAME": "ada"}


def test_error_names_missing_secret_among_several() -> None:
    with pytest.raises(NotFound, match="api: no secret is stored"):
        variables(*WHOLE, db=DB, api={})


@pytest.mark.parametrize("setting", [{"wrap_ttl_s": "60s"}, {"output_curl": True}])
def test_run_fails_if_output_setting_would_skip_program(setting: dict[str, Any]) -> None:
    """The command would otherwise exit with 0 without running the program."""
    assert main.run(["run", "-secret=secret/db", "--", "true"], App(environment={}, settings=setting)) == 1
