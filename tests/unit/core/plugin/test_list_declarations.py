"""Every built-in list parameter declares what its emptiness means, and a blank list follows that declaration."""

import ast
import functools
import importlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.node import declared

import holdfast
from holdfast.common.blank_lists import is_blank_list
from holdfast.core.plugin import Field, IfEmpty, Texts
from holdfast.core.plugin.fields import BLANK
from holdfast.core.plugin.forms import Networks, Policies
from holdfast.core.tokens.creation import CREATE_FIELDS
from holdfast.proto.errors import InvalidArgument
from holdfast.server.plugins import load

ROOT = Path(holdfast.__file__).resolve().parents[2]
SERVER_PACKAGES = ("audit_devices", "auth", "core", "engines", "gateways", "server")
BLANK_LISTS = ([""], [None], [" "], ["", None, "\t"], ",", " ", " , ,")

blank_entries = st.lists(st.text(" \t\n\u00a0\u2003", max_size=2), min_size=1, max_size=4)
blank_lists = st.one_of(blank_entries, st.just([None]), st.just([","]), blank_entries.map(",".join).filter(bool))


@functools.cache
def sources() -> dict[str, str]:
    """Return the source of each module that can declare a parameter, by module name."""
    files = (file for package in SERVER_PACKAGES for file in (ROOT / package).rglob("*.py"))
    return {".".join(("holdfast", *file.relative_to(ROOT).with_suffix("").parts)): file.read_text() for file in files}


def subclasses(kind: type) -> Iterator[type]:
    yield kind
    for subclass in kind.__subclasses__():
        if subclass.__module__.startswith("holdfast."):
            yield from subclasses(subclass)


def undeclared_lists(source: str, namespace: dict[str, Any]) -> Iterator[int]:
    """Yield the lines that build a list parameter without a declaration. One without help only parses items."""
    names = {kind.__name__ for kind in subclasses(Texts)}
    for call in ast.walk(ast.parse(source)):
        if isinstance(call, ast.Call) and ast.unparse(call.func).rpartition(".")[2] in names:
            first, *attributes = ast.unparse(call.func).split(".")
            kind = functools.reduce(getattr, attributes, namespace[first])
            is_parameter = issubclass(kind, Texts) and [ast.unparse(argument) for argument in call.args] != ["''"]
            if is_parameter and kind.if_empty is None and "if_empty" not in {keyword.arg for keyword in call.keywords}:
                yield call.lineno


def test_every_list_parameter_declares_what_its_emptiness_means() -> None:
    load(())
    importlib.import_module("holdfast.server.node")
    calls = [f"{kind.__name__}(" for kind in subclasses(Texts)]
    declaring = {name: source for name, source in sources().items() if any(call in source for call in calls)}
    assert len(declaring) > 50
    missing = [
        f"{name}:{line}"
        for name, source in declaring.items()
        for line in undeclared_lists(source, vars(importlib.import_module(name)))
    ]
    assert not missing, "add if_empty=IfEmpty.NOTHING or IfEmpty.EVERYTHING"


def test_the_search_finds_a_list_without_a_declaration() -> None:
    source = 'Texts("A.", if_empty=None)\nPolicies("B.")\nNetworks("C.")\nTexts("D.")'
    assert sorted(undeclared_lists(source, globals())) == [2, 4]


def nested(name: str, field: Field) -> Iterator[tuple[str, Field]]:
    field = field.unwrapped()
    yield name, field
    for member, inner in (getattr(field, "members", None) or getattr(field, "fields", None) or {}).items():
        yield from nested(f"{name}.{member}", inner)


async def built_in_lists() -> Iterator[tuple[str, Field]]:
    """Return the parameters of all built-in routes that accept an array, with the members of their objects."""
    paths = [path for plugin in load(()) for path in plugin.engine.paths()]
    node = await declared.product(declared.Recorder())
    paths += [path for mount in await declared.mounted(node, "") for path in mount.specs]
    return (
        (f"{path.pattern} {name}", field)
        for path in paths
        for operation in path.operations.values()
        for parameters in (operation.fields, operation.vault_fields or {})
        for parameter, outer in parameters.items()
        for name, field in nested(parameter, outer)
        if "array" in field.schema().get("type", "")
    )


def is_emptied(field: Field, value: Any) -> bool:
    try:
        parsed = field.read(value, "list")
    except InvalidArgument:
        return False
    return parsed != BLANK and not field.effective(parsed)


async def test_a_blank_list_becomes_empty_only_where_that_is_declared_to_grant_nothing() -> None:
    lists = [pair for pair in await built_in_lists() if getattr(pair[1], "if_empty", None) is not IfEmpty.NOTHING]
    assert len(lists) > 100
    assert not [(name, value) for name, field in lists for value in BLANK_LISTS if is_emptied(field, value)]


async def test_an_empty_value_still_clears_every_list() -> None:
    lists = [(name, field) for name, field in await built_in_lists() if isinstance(field, Texts)]
    kept = {(type(field), repr(value)) for _, field in lists for value in ("", []) if not is_emptied(field, value)}
    assert kept == {(type(CREATE_FIELDS["policies"]), "''")}, "only a new token, which would inherit policies"


@pytest.mark.parametrize("kind", [Texts, Policies, Networks])
@given(value=blank_lists)
def test_a_blank_list_is_rejected(kind: type[Texts], value: Any) -> None:
    with pytest.raises(InvalidArgument, match="entries has only blank entries"):
        kind("Entries.", if_empty=IfEmpty.EVERYTHING).read(value, "entries")


@pytest.mark.parametrize("kind", [Texts, Policies])
@given(value=blank_lists)
def test_a_blank_list_can_be_kept(kind: type[Texts], value: Any) -> None:
    assert kind("Entries.", if_empty=IfEmpty.EVERYTHING, keeps_blank=True).read(value, "entries") == BLANK


@given(before=blank_entries, after=blank_entries)
def test_blank_entries_beside_another_are_dropped(before: list[str], after: list[str]) -> None:
    value = ",".join([*before, "10.0.0.0/8", *after])
    assert not is_blank_list(value)
    assert Networks("Networks.").read(value, "networks") == ("10.0.0.0/8",)


@pytest.mark.parametrize("value", [[""], [None], ",", " "])
def test_a_plugin_needs_no_declaration(value: Any) -> None:
    assert Texts("Names.").read(value, "names") == ()
