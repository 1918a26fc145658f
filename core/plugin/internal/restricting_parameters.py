"""Decides which stored settings restrict, so that no write removes one by null or by omission without saying so.

A setting counts as a restriction unless its declaration shows that it only grants or describes. A needless question
costs less than a lost limit. `Field.restricts` overrides the result.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from holdfast.core.plugin.fields import DESCRIPTIVE, EMPTY, Field, IfEmpty, NullMap, Texts, initial_value
from holdfast.core.plugin.presentation import POLICY, POLICY_GLOB
from holdfast.proto.errors import InvalidArgument

_ZEROS: tuple[object, ...] = (None, "", "0s", 0, [], {})
"""How responses spell a setting that is not set. False equals 0."""


def names_policies(field: Field) -> bool:
    """Return whether a parameter is a list of policy names."""
    return isinstance(field, Texts) and field.refers_to in (POLICY, POLICY_GLOB)


def may_restrict(name: str, field: Field) -> bool:
    """Return whether some value of a parameter is a restriction."""
    if field.restricts is not None:
        return field.restricts is not False
    if names_policies(field):
        return True  # a policy can deny
    if field.secret or field.required or field.null_is_empty or name in DESCRIPTIVE:
        return False
    if field.hints is not None and (field.hints.required_to_create or not field.hints.has_effect):
        return False
    if isinstance(field, Texts):
        return field.if_empty is not IfEmpty.NOTHING or field.null_value is None
    # A declared meaning of null, such as false for `insecure_tls`, says that the parameter is safe to reset.
    return field.null_value is EMPTY or field.null_value is None or isinstance(field.null_value, NullMap)


def is_restricting(name: str, declared: Mapping[str, Field], stored: Mapping[str, Any]) -> bool:
    """Return whether an object restricts by a parameter that `may_restrict`. stored: the response to its read."""
    name = name if name in stored else declared[name].deprecated
    if name not in stored or name not in declared:
        return False
    field, value = declared[name], _comparable(stored[name])
    if callable(field.restricts):
        return field.restricts(value)
    initial = _comparable(initial_value(field))
    if value == initial or (value in _ZEROS and initial is not True):
        return False
    return not (value is True and name.startswith("allow_"))


def find_nulls(data: Mapping[str, Any], declared: Mapping[str, Field]) -> list[str]:
    """Return the parameters that a request sends as null, and that may restrict."""
    nulls = (name for name, value in data.items() if value is None and name in declared)
    return [name for name in nulls if may_restrict(name, declared[name]) and name not in _given(data, declared)]


def find_omitted(data: Mapping[str, Any], declared: Mapping[str, Field]) -> list[str]:
    """Return the parameters that a request sets under none of their names, and that may restrict."""
    given = _given(data, declared)
    return [
        name
        for name, field in declared.items()
        if not (name in given or field.deprecated or field.instead_of) and may_restrict(name, field)
    ]


def check_nulls(nulls: Iterable[str], declared: Mapping[str, Field], stored: Mapping[str, Any]) -> None:
    """Raise InvalidArgument if null stands for a stored restriction: a client may mean to keep it, or to clear it."""
    for name in nulls:
        if is_restricting(name, declared, stored):
            raise InvalidArgument(
                f"{name} must not be null, because the stored value may restrict access: send the value that it"
                ' should have, or [], {}, "", 0 or false to clear it',
                field=name,
            )


def _given(data: Mapping[str, Any], declared: Mapping[str, Field]) -> set[str]:
    """Return the parameters that a request sets, and their other names."""
    names = {name for name, value in data.items() if value is not None and name in declared}
    names |= {declared[name].deprecated or declared[name].instead_of for name in names} - {""}
    return names | {name for name, field in declared.items() if field.deprecated in names}


def _comparable(value: Any) -> Any:
    return list(value) if isinstance(value, tuple) else value
