"""A difference shows its values, unless they could be secret."""

import pytest

from holdfast.client.migration.verification.values import format_values
from holdfast.common.migration.declared import PARAMETERS
from holdfast.core.plugin import Operation
from holdfast.server import plugins


def test_no_parameter_that_is_declared_secret_is_shown() -> None:
    compared = {name for parameters in PARAMETERS.values() for name in parameters}
    readable = [
        path for plugin in plugins.load(()) for path in plugin.engine.paths() if Operation.READ in path.operations
    ]
    fields = [item for path in readable for spec in path.operations.values() for item in spec.fields.items()]
    names = {name for name, field in fields if field.secret} & compared
    assert len(names) > 10
    assert not [name for name in names if "plaintext" in format_values("role", name, "plaintext", ("plaintext",))]


@pytest.mark.parametrize(
    ("kind", "value"),
    [("secret", "plaintext"), ("role", {"a": "plaintext"}), ("role", b"plaintext"), ("role", "ldap://a:plaintext@b")],
)
def test_data_and_unknown_contents_are_not_shown(kind: str, value: object) -> None:
    assert "plaintext" not in format_values(kind, "field", value, value)


def test_settings_are_shown() -> None:
    line = format_values("role", "token_policies", frozenset("ba"), None)
    assert line == 'token_policies: ["a", "b"] in Vault, empty or false in Holdfast'
