"""Lets a plugin list its configuration objects, and what they need from a node, as its attribute `inventory`.

`sys/diagnostics` and a promotion's dry run read the objects from storage. The upgrade check has no keys: it rebuilds
them from the responses of the older release, and also runs the plugin's `diagnose` on the result.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, cast

import msgspec

from holdfast.core.plugin.declared import parameters, updated
from holdfast.core.plugin.fields import parse
from holdfast.core.plugin.internal.needs import Need


def from_response[S: msgspec.Struct](kind: type[S], data: Mapping[str, Any]) -> S:
    """Load a declared record, and those that it contains, from a read's response. Raises InvalidArgument.

    Secrets and other attributes that a read omits get their defaults.
    """
    fields = {name: field for name, field in parameters(kind).items() if not field.secret}
    values = {
        name: data[name]
        for name, field in fields.items()
        if name in data and (data[name] or (field.hints is not None and field.hints.initial))
    }
    parts: dict[str, Any] = {
        attribute.name: from_response(cast("type[msgspec.Struct]", attribute.type), data)
        for attribute in msgspec.structs.fields(kind)
        if isinstance(attribute.type, msgspec.StructMeta) and attribute.name not in fields
    }
    return updated(kind, parse(values, fields), **parts)


@dataclass(frozen=True)
class StoredObjects:
    """The stored objects of one kind."""

    path: str
    """The API path of one object or, if it ends in "/", of their list."""
    kind: Any
    """The type of a record."""
    stored_at: str = ""
    """The storage path, if it differs."""
    needs: Callable[[Any], Iterable[Need]] | None = None
    """Takes a record."""
    rebuild: Callable[[Any, Mapping[str, Any]], Any] | None = from_response
    """Takes `kind` and a read's response. None if the upgrade check must not read the objects."""

    @property
    def storage_path(self) -> str:
        """The storage path of the object, or the prefix of the objects."""
        return self.stored_at or self.path


class Inventory:
    """A plugin's objects. needs: what each of its mounts needs. applies: takes a mount's options.

    deleted: soft-deleted objects. They need nothing until they are recovered, but may still have keys in the HSM.
    """

    def __init__(
        self,
        *objects: StoredObjects,
        needs: Sequence[Need] = (),
        applies: Callable[[Mapping[str, str]], bool] = lambda _options: True,
        deleted: Sequence[StoredObjects] = (),
    ) -> None:
        self.objects = objects
        self.needs = needs
        self.applies = applies
        self.deleted = deleted


NO_INVENTORY = Inventory()
