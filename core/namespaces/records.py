"""What a namespace's parent keeps about it beside the table: `namespace/<name>` in what the parent shares. It is there
as long as the namespace is, which is how the mounts of the parent know that the name is taken."""

from __future__ import annotations

from typing import Protocol

import msgspec

from holdfast.core.mounts.scope import Scope
from holdfast.proto.errors import AlreadyExists, Corruption
from holdfast.storage.decoding import FORMAT, decode_record


class About(msgspec.Struct, frozen=True, kw_only=True):
    """created: RFC 3339, UTC. custom_metadata: what people note."""

    created: str
    custom_metadata: dict[str, str] = {}
    format: int = FORMAT

    def encode(self) -> bytes:
        """The stored form."""
        return msgspec.msgpack.encode(self)

    @classmethod
    def decode(cls, record: bytes | None) -> About:
        """Raises Corruption."""
        if record is None:
            raise Corruption("what is noted about a namespace is missing: restore this node from its peers")
        return decode_record(record, cls, "what is noted about a namespace")


def name_in_parent(name: str) -> str:
    """The record's name in what the parent shares."""
    return f"namespace/{name}"


def about_path(path: str, parent: Scope) -> str:
    """Where the record of the namespace at a path is."""
    return parent.shared(name_in_parent(path.removeprefix(parent.path).removesuffix("/")))


class _Getter(Protocol):
    async def get(self, path: str) -> bytes | None: ...


async def check_no_namespace(view: _Getter, mount_path: str) -> None:
    """Raise AlreadyExists when a mount at a path would hide behind a namespace of the same name. view: what the mount's
    namespace shares."""
    if await view.get(name_in_parent(mount_path.split("/")[0])) is not None:
        raise AlreadyExists("a namespace has the name that this path begins with: choose another path")
