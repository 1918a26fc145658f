"""A namespace's metadata record, `namespace/<name>` in its parent's replicated data.

The record exists as long as the namespace does. A request that enables a mount in the parent can therefore read it to
check whether a child namespace already has the mount's name.
"""

from typing import Protocol

import msgspec

from holdfast.core.mounts.scope import Scope
from holdfast.proto.errors import AlreadyExists
from holdfast.storage.bad_records import MissingRecord
from holdfast.storage.decoding import FORMAT, decode_record


class NamespaceMetadata(msgspec.Struct, frozen=True, kw_only=True):
    """The metadata of a namespace. created: RFC 3339, UTC."""

    created: str
    custom_metadata: dict[str, str] = {}
    format: int = FORMAT

    def encode(self) -> bytes:
        """Encode the namespace's metadata for storage."""
        return msgspec.msgpack.encode(self)

    @classmethod
    def decode(cls, record: bytes | None) -> NamespaceMetadata:
        """Decode a stored record. Raises BadRecord."""
        if record is None:
            raise MissingRecord("a namespace's metadata record is missing")
        return decode_record(record, cls, "a namespace's metadata record")


def name_in_parent(name: str) -> str:
    """Return the record's name below the parent's `Scope.shared()`."""
    return f"namespace/{name}"


def metadata_path(path: str, parent: Scope) -> str:
    """Return the storage path of the metadata record for the namespace at `path`."""
    return parent.shared(name_in_parent(path.removeprefix(parent.path).removesuffix("/")))


class _Getter(Protocol):
    async def get(self, path: str) -> bytes | None: ...


async def check_no_namespace(view: _Getter, mount_path: str) -> None:
    """Raise AlreadyExists if a child namespace would shadow a mount at this path.

    view: the replicated data of the mount's namespace.
    """
    if await view.get(name_in_parent(mount_path.split("/")[0])) is not None:
        raise AlreadyExists("the path begins with the name of a child namespace: choose another path")
