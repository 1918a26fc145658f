"""Stored objects that are declared once."""

from typing import Annotated, Any

import msgspec
import pytest

from holdfast.core.plugin import Integer, Text, Texts
from holdfast.core.plugin.declared import (
    NULL_UNTIL_WRITTEN,
    Pairs,
    Stored,
    Written,
    no_effect,
    parameters,
    response,
    updated,
    with_nulls,
)
from holdfast.core.plugin.fields import parse, schema_of
from holdfast.core.plugin.forms import Metadata, Networks, Policies
from holdfast.proto.errors import InvalidArgument


class Role(msgspec.Struct, frozen=True, kw_only=True):
    host: Annotated[str, Text("Host.", required=True)]
    password: Annotated[str, Text("Password.", secret=True)] = ""
    grants: Annotated[
        tuple[str, ...], Policies("Policies.", as_written=True), Stored(parameter="token_policies", alias="policies")
    ] = ()
    cidrs: Annotated[
        tuple[str, ...], Networks("Blocks.", as_written=True, bare_hosts=True), Stored(omit_empty=True)
    ] = ()
    labels: Annotated[Pairs, Metadata("Labels.")] = ()
    max_retries: Annotated[int, Integer(no_effect("the client retries"), minimum=-1)] = -1
    written: Written = ()


def write(before: Role | None, /, **data: Any) -> Role:
    role = updated(before or Role, parse(data, parameters(Role)))
    return msgspec.msgpack.decode(msgspec.msgpack.encode(role), type=Role)


def test_read_has_defaults_and_no_secret() -> None:
    role = write(None, host="a", password="secret")
    assert response(role) == {"host": "a", "token_policies": [], "labels": {}, "max_retries": -1}


def test_read_returns_the_spelling_and_the_record_has_the_effective_value() -> None:
    role = write(None, host="a", token_policies="b,Deploy", cidrs="10.1.2.3/32,10.1.2.3/8", labels={"k": "v"})
    role = write(role, max_retries=3)
    assert (role.grants, role.cidrs) == (("b", "deploy"), ("10.1.2.3/32", "10.0.0.0/8"))
    assert response(role) == {
        "host": "a",
        "token_policies": ["b", "Deploy"],
        "cidrs": ["10.1.2.3", "10.1.2.3/8"],
        "labels": {"k": "v"},
        "max_retries": 3,
    }
    assert role in {role}


def test_stale_spelling_does_not_hide_the_effective_value() -> None:
    role = msgspec.structs.replace(write(None, host="a", token_policies="Deploy"), grants=("admin",))
    assert response(role)["token_policies"] == ["admin"]


def test_deprecated_name_is_returned_until_the_parameter_is_written_without_it() -> None:
    role = write(write(None, host="a", policies="x"), host="b")
    assert response(role)["policies"] == response(role)["token_policies"] == ["x"]
    assert "policies" not in response(write(role, token_policies="x"))


def test_required_parameter_cannot_be_omitted_or_cleared() -> None:
    for before, data in ((None, {}), (write(None, host="a"), {"host": ""})):
        with pytest.raises(InvalidArgument) as error:
            write(before, **data)
        assert error.value.field == "host"


def test_schema_has_the_hints_for_a_form() -> None:
    properties = schema_of(parameters(Role))["properties"]
    keys = ("x-holdfast-required-to-create", "x-holdfast-initial", "x-holdfast-no-effect")
    hints = {name: {key: own[key] for key in keys if key in own} for name, own in properties.items()}
    assert {name: own for name, own in hints.items() if own} == {
        "host": {"x-holdfast-required-to-create": True},
        "max_retries": {"x-holdfast-initial": -1, "x-holdfast-no-effect": True},
    }


class Scoped(msgspec.Struct, frozen=True, kw_only=True):
    scopes: Annotated[tuple[str, ...], Texts("Scopes."), NULL_UNTIL_WRITTEN] = ()
    written: Written = ()


@pytest.mark.parametrize(
    ("writes", "in_vault"),
    [([None], None), ([()], []), ([("a",), ()], []), ([(), None], []), ([(), ("a",)], ["a"])],
)
def test_a_list_is_null_until_written_only_in_vault_mode(writes, in_vault) -> None:
    record = Scoped()
    for scopes in writes:
        record = updated(record, {"scopes": scopes})
    assert with_nulls(response(record), record, vault_api=True) == {"scopes": in_vault}
    assert with_nulls(response(record), record, vault_api=False) == {"scopes": in_vault or []}
