"""Handles parameters that Vault clients send but an operation does not declare: ignore, warn or reject."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from holdfast.common.durations import parse_seconds
from holdfast.core.mounts.misspelled_parameters import check_names
from holdfast.core.mounts.vault_parameters import Rejected, classify
from holdfast.core.plugin.fields import Field, Object, OtherParameters, repeats_path
from holdfast.core.plugin.helpers.batches import ITEMS_MAX, Batch
from holdfast.proto.errors import InvalidArgument

_VALUE_SIZE_MAX = 64
"""Longer strings and lists are never a default value, so they are not examined."""


class Endpoint(NamedTuple):
    """A declared path, as `vault_parameters.classify` identifies it."""

    mount: str
    pattern: str


def declared_only(
    data: Mapping[str, Any], declared: Mapping[str, Field], endpoint: Endpoint, *, path: str = "", within: str = ""
) -> tuple[dict[str, Any], tuple[str, ...]]:
    """Return the declared parameters and the names of non-empty undeclared ones, including those of nested objects.

    Vault ignores unknown parameters, and its clients rely on that. Raises InvalidArgument for a parameter that Vault
    implements and that is unsafe to ignore, and for a misspelled one.
    """
    if not data.keys() <= declared.keys():
        check_names(data, declared, *endpoint, within=within)
    return _without_undeclared(data, declared, endpoint, path, within)


def _without_undeclared(
    data: Mapping[str, Any], declared: Mapping[str, Field], endpoint: Endpoint, path: str, within: str
) -> tuple[dict[str, Any], tuple[str, ...]]:
    accepted, ignored = dict[str, Any](), list[str]()
    for name, value in data.items():
        field = declared.get(name)
        if field is None:
            if not value:
                continue
            if isinstance(entry := classify(*endpoint, name), Rejected):
                if not requests_nothing(entry, value):
                    raise InvalidArgument(
                        f"Holdfast does not support {name} on this path, and ignoring it would change the meaning of"
                        f" the request: {entry.reason}. Remove the parameter if you do not need it",
                        field=within + name,
                    )
            elif not repeats_path(path, value):
                ignored.append(within + name)
            continue
        field = field.unwrapped()
        if isinstance(field, Object) and field.members is not None and isinstance(value, dict):
            value, nested = declared_only(value, field.members, endpoint, path=path, within=f"{within}{name}.")
            ignored += nested
        elif isinstance(field, Batch) and isinstance(value, list) and len(value) <= ITEMS_MAX:
            value, nested = _declared_in_items(value, field.item_fields, endpoint, f"{within}{name}.")
            ignored += nested
        accepted[name] = value
    if len(accepted) < len(data):
        accepted |= _collected(data, declared, endpoint)
    return accepted, tuple(ignored)


def _collected(data: Mapping[str, Any], declared: Mapping[str, Field], endpoint: Endpoint) -> dict[str, Any]:
    """Return the value of an `OtherParameters` field, if there is one: the parameters that Vault does not know."""
    return {
        collector: {
            name: value for name, value in data.items() if name not in declared and not classify(*endpoint, name)
        }
        for collector, field in declared.items()
        if isinstance(field, OtherParameters) and collector not in data
    }


def _declared_in_items(
    items: list[Any], declared: Mapping[str, Field], endpoint: Endpoint, within: str
) -> tuple[list[Any], tuple[str, ...]]:
    """Apply `declared_only` to the items of a batch that have undeclared parameters."""
    sent = {name: value for item in items if isinstance(item, dict) for name, value in item.items() if value}
    check_names(sent, declared, *endpoint, within=within)
    accepted, ignored = list[Any](), dict[str, None]()
    for item in items:
        if isinstance(item, dict) and not item.keys() <= declared.keys():
            item, names = _without_undeclared(item, declared, endpoint, "", within)
            ignored |= dict.fromkeys(names)
        accepted.append(item)
    return accepted, tuple(ignored)


def requests_nothing(entry: Rejected, value: object) -> bool:
    """Return whether an unsupported Vault parameter can be ignored because its value is empty or a known no-op.

    Every spelling that Vault's clients use is recognized.
    """
    if not value:
        return True
    if isinstance(value, str | list) and len(value) > _VALUE_SIZE_MAX:
        return False
    if not entry.accepts and isinstance(value, str) and (value.lower() == "false" or parse_seconds(value) == 0):
        return True  # the CLI sends false and 0 as strings
    return _items(value) in (set(), *map(_items, entry.accepts))


def _items(value: object) -> set[str]:
    """Return the lowercase items of a list or of a comma-separated string."""
    items = value if isinstance(value, list) else str(value).split(",")
    return {str(item).strip().lower() for item in items} - {""}
