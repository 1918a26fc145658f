"""An object in a mount, and the requests that create, use, rewrite and remove it."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from support.virtual.simulated_sites import Site

from holdfast.proto.errors import (
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unauthenticated,
)

REJECTIONS = (FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unauthenticated)


@dataclass(frozen=True)
class Call:
    """A request. Its texts may have "<mount>", "<name>", and the fields of earlier responses, such as "<accessor>"."""

    operation: str
    path: str
    data: Mapping[str, Any]
    options: Mapping[str, Any] = field(default_factory=dict)
    """Further fields of the request, such as its token."""

    def using(self, **options: Any) -> Call:
        return Call(self.operation, self.path, self.data, options)


def write(path: str, /, **data: Any) -> Call:
    return Call("update", path, data)


def read(path: str, /, **data: Any) -> Call:
    return Call("read", path, data)


def delete(path: str, /, **data: Any) -> Call:
    return Call("delete", path, data)


@dataclass(frozen=True, kw_only=True)
class Kind:
    """One kind of object, with one way to remove it."""

    mount_type: str = ""
    """As "mounts/kv" or "auth/userpass". Empty for a part of the core."""
    options: Mapping[str, str] = field(default_factory=dict)
    setup: Sequence[Call] = ()
    """What its mount needs once."""
    create: Sequence[Call]
    use: Call
    expects: Mapping[str, Any] = field(default_factory=dict)
    """Fields that the response to `use` has while the object works."""
    rewrite: Sequence[Call]
    """An ordinary change, after which it still works."""
    remove: Sequence[Call]
    needs_own_mount: bool = False
    is_issued: bool = False
    """Whether a cluster can be told to revoke one that it has never received."""


@dataclass(eq=False)
class Subject:
    """One object. values: what replaces each placeholder."""

    title: str
    kind: Kind
    values: dict[str, str]
    has_own_mount: bool

    def __str__(self) -> str:
        return f"the {self.title} {self.values['name']}"

    async def create(self, site: Site) -> None:
        for call in self.kind.create:
            fields = await self.send(site, call)
            self.values |= {name: value for name, value in fields.items() if isinstance(value, str) and value}

    async def run(self, site: Site, calls: Sequence[Call]) -> None:
        for call in calls:
            await self.send(site, call)

    async def works(self, site: Site) -> bool:
        try:
            fields = await self.send(site, self.kind.use)
        except REJECTIONS:
            return False
        return all(fields.get(name) == value for name, value in self._fill(self.kind.expects).items())

    def is_named(self, row: Mapping[str, Any]) -> bool:
        marks = [self.values[name] for name in ("name", "accessor", "id") if name in self.values]
        return any(mark in f"{row['path']} {row.get('name')}" for mark in marks)

    def is_among(self, rows: Sequence[Mapping[str, Any]]) -> bool:
        """Return whether a command has listed it so that an operator can recognize it."""
        paths = [row["path"] for row in rows]
        if self.has_own_mount and any(path.startswith(f"{self.values['mount']}/") for path in paths):
            return True
        if not self.kind.mount_type and self.kind.use.path.startswith(tuple(paths)):
            return True  # the objects of a part of the core may share one row
        return any(map(self.is_named, rows))

    async def send(self, site: Site, call: Call) -> dict[str, Any]:
        options = {"token": site.token, "timeout_s": 30} | self._fill(call.options)
        response = await site.cluster.request(call.operation, self._fill(call.path), self._fill(call.data), **options)
        fields = {**(response.data or {}), **(response.auth or {}), "lease_id": response.lease_id}
        return {name: value for name, value in fields.items() if name != "name"}

    def _fill(self, template: Any) -> Any:
        if isinstance(template, Mapping):
            return {name: self._fill(value) for name, value in template.items()}
        if isinstance(template, list):
            return [self._fill(value) for value in template]
        if isinstance(template, str) and "<" in template:
            for name, value in self.values.items():
                template = template.replace(f"<{name}>", value)
        return template
