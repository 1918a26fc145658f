"""Checks request parameters against a rule's allowed, denied and required parameters. Names are case-insensitive.

Values compare as JSON, so 1 and "1" differ. A string in a rule may begin or end with the wildcard `*`; a lone `*` is
literal. As in Vault 1.21, lists are compared item by item: every item must be allowed, and one denied item denies the
list. An engine may read a comma-separated string as a list or as a string, so it must be allowed as both.
A required parameter needs at least one of its allowed values, because an empty list often selects a wider default:
a token that is created with `"policies": []` gets all the policies of its creator.

A denied value is denied in every spelling that the parameter's declaration reads as the same value ("Admin" for the
policy "admin", "true" for true, 3600 for "1h"), and under the parameter's deprecated names and other forms.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from holdfast.core.plugin.fields import Field
from holdfast.core.policy.rules import Allowed
from holdfast.proto.errors import InvalidArgument


def parameter_denial(
    data: Mapping[str, Any],
    allowed: Allowed | None,
    denied: Allowed,
    required: frozenset[str],
    fields: Mapping[str, Field],
    *,
    indirect: bool = False,
) -> str:
    """Return why the parameters are denied, or "" if they are allowed. The text never quotes the request.

    fields: the parameters' declarations. indirect: allow other spellings of an allowed value too.
    """
    parameters = [(name.lower(), value) for name, value in data.items()]  # check both "a" and "A"
    if missing := required - {name for name, _ in parameters}:
        return f"the rule requires parameters that are missing: {', '.join(sorted(missing))}"
    if not parameters:
        return ""
    if "*" in denied:
        return "the rule denies every parameter"
    if denied and any(_is_denied(name, value, denied, fields) for name, value in parameters):
        return "the rule denies one of the parameters or its value"
    if not allowed:
        return ""
    for name, value in parameters:
        if name not in allowed:
            if "*" not in allowed:
                return f"the rule does not allow one of the parameters; it allows: {', '.join(sorted(allowed))}"
        elif not _is_allowed(value, allowed[name], fields.get(name) if indirect else None):
            return "the rule does not allow the value of one of the parameters"
        elif name in required and value in ([], ()) and allowed[name] and [] not in allowed[name]:
            return f"the rule requires one of the allowed values for {name}, but its list is empty"
    return ""


def implied_denial(
    implied: Mapping[str, Any], allowed: Allowed | None, denied: Allowed, fields: Mapping[str, Field]
) -> str:
    """Return why a policy rule denies parameters that a request implies without sending them, or "" if it does not.

    Such a parameter is checked only if the rule names it.
    """
    for name, value in implied.items():
        is_allowed = not allowed or name not in allowed or _is_allowed(value, allowed[name], fields.get(name))
        if not is_allowed or _is_denied(name, value, denied, fields):
            return "the rule restricts a parameter that has the same meaning as one in this request"
    return ""


def _is_denied(name: str, value: object, denied: Allowed, fields: Mapping[str, Field]) -> bool:
    field = fields.get(name)
    names = (name,) if field is None else (name, field.instead_of, *field.deprecated.split(" or "))
    return any(
        _any_listed(value, denied[listed])
        or (field is not None and _any_listed(_parse(value, field), _parse_all(denied[listed], field)))
        for listed in names
        if listed in denied
    )


def _is_allowed(value: object, values: Sequence[Any], field: Field | None) -> bool:
    return _all_listed(value, values) or (
        field is not None and _all_listed(_parse(value, field), _parse_all(values, field))
    )


def _parse(value: object, field: Field) -> Any:
    """Return the value that would take effect, or the value itself if it is invalid."""
    try:
        return value if value is None else field.effective(field.read(value, ""))
    except InvalidArgument:
        return value


def _parse_all(values: Sequence[Any], field: Field) -> Sequence[Any]:
    """Return a rule's values, each followed by its parsed form. A list parameter parses one value as a list of one."""
    parsed = [_parse(value, field) for value in values]
    return [*values, *(item[0] if isinstance(item, tuple) and len(item) == 1 else item for item in parsed)]


def _any_listed(value: object, values: Sequence[Any]) -> bool:
    """Return whether a value or any of its items matches the rule's values. An empty list matches everything."""
    return not values or _listed(value, values) or any(_listed(item, values) for item in _items(value))


def _all_listed(value: object, values: Sequence[Any]) -> bool:
    """Return whether a value or all of its items match the rule's values. An empty list matches everything."""
    if isinstance(value, list | tuple) and all(_listed(item, values) for item in value):
        return True
    if isinstance(value, str) and "," in value and value not in values:
        return not values or all(_listed(item, values) for item in (value, *_items(value)))
    return not values or _listed(value, values)


def _items(value: object) -> Sequence[object]:
    """Return the items of a list or of a comma-separated string."""
    if isinstance(value, str):
        return [item.strip() for item in value.split(",")]
    return value if isinstance(value, list | tuple) else ()


def _listed(value: object, values: Sequence[Any]) -> bool:
    return any(_matches(value, pattern) for pattern in values)


def _matches(value: object, pattern: object) -> bool:
    if isinstance(value, str) and isinstance(pattern, str):
        return _matches_glob(value, pattern)
    if isinstance(value, bool) or isinstance(pattern, bool):
        return value is pattern
    return value == pattern


def _matches_glob(value: str, pattern: str) -> bool:
    head, tail = pattern.startswith("*"), pattern.endswith("*")
    if pattern == "*":
        return value == "*"
    if head and tail:
        return pattern[1:-1] in value
    if head:
        return value.endswith(pattern[1:])
    if tail:
        return value.startswith(pattern[:-1])
    return value == pattern
