"""Which namespaces there are: one record, `shared/core/namespaces`, that every request reads in its own transaction.

Without the record there is the root only. What people note about a namespace is not in it (see `engine`), so that what
every request reads stays small.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.proto.errors import InvalidArgument, NamespaceLocked
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.paths import check_name
from holdfast.storage.transaction import Transaction

TABLE_NAME = "namespaces"

TABLE_PATH = ROOT.shared(TABLE_NAME)

NAMESPACES_MAX = 1000
"""How many namespaces there may be beside the root; the table is read with every request."""

DEPTH_MAX = 8
"""How many namespaces may stand in one another below the root."""

NAME_BYTES_MAX = 64
"""The longest name of a namespace, in bytes of UTF-8."""

PATH_BYTES_MAX = DEPTH_MAX * (NAME_BYTES_MAX + 1)

_ONLY_ROOT = (ROOT,)


class Namespace(msgspec.Struct, frozen=True, kw_only=True):
    """One namespace. lock: what the key that unlocks it is checked with; None while it is not locked."""

    id: str
    uuid: str
    lock: bytes | None = None


class _Table(msgspec.Struct, frozen=True, kw_only=True):
    format: int
    namespaces: dict[str, Namespace]
    dropping: tuple[str, ...] = ()


class Place(msgspec.Struct, frozen=True):
    """Where a request belongs: the namespace, and its path relative to that. missing: whether it names a namespace that
    does not exist; then the scope is the nearest one above."""

    scope: Scope
    path: str
    missing: bool = False

    def __repr__(self) -> str:
        return f"<Place {self.scope!r}>"


class Namespaces:
    """Namespaces by their path, which ends in "/". dropping: prefixes of removed ones that still hold records."""

    def __init__(self, namespaces: Mapping[str, Namespace], dropping: Sequence[str] = ()) -> None:
        self.by_path = dict(namespaces)
        self.dropping = tuple(dropping)
        self._by_id = {namespace.id: path for path, namespace in self.by_path.items()}

    def scope(self, path: str) -> Scope | None:
        """The namespace at a path; None when there is none."""
        if not path:
            return ROOT
        found = self.by_path.get(path)
        return None if found is None else Scope(found.id, found.uuid, path)

    def locked(self, path: str) -> bool:
        """Whether the namespace at a path, or one that it is in, is locked."""
        return any(
            found.lock is not None
            for end, character in enumerate(path, 1)
            if character == "/" and (found := self.by_path.get(path[:end])) is not None
        )

    def check_open(self, scope: Scope) -> None:
        """Raise NamespaceLocked when a namespace is locked."""
        if self.locked(scope.path):
            raise NamespaceLocked(
                "the namespace, or one that it is in, is locked: nothing of it is served until"
                " `holdfast namespace unlock`, with the key that locking gave or with a root token"
            )

    def scope_of_token(self, token: str) -> Scope:
        """The namespace whose token this says it is; the root when it says nothing that is known."""
        path = self._by_id.get(token.rpartition(".")[2])
        return ROOT if path is None else self.scope(path) or ROOT

    def locate(self, namespace: str, path: str) -> Place:
        """The namespace that a request belongs to: the one it names and, as far as its path begins with names of
        namespaces in there, the last of those. Raises InvalidArgument when the name is malformed."""
        if not namespace and not self.by_path:
            return Place(ROOT, path)
        base = canonical(namespace)
        if base and base not in self.by_path:
            names = base.removesuffix("/").split("/")
            above = next(
                found
                for length in range(len(names) - 1, -1, -1)
                if (found := self.scope("".join(f"{name}/" for name in names[:length]))) is not None
            )
            return Place(above, base[len(above.path) :] + path, missing=True)
        while self.by_path:
            name, separator, rest = path.partition("/")
            if not separator or not rest or f"{base}{name}/" not in self.by_path:
                break
            base, path = f"{base}{name}/", rest
        scope = self.scope(base)
        assert scope is not None
        return Place(scope, path)

    def from_root(self, scope: Scope) -> Sequence[Scope]:
        """A namespace and those above it, the root first."""
        if scope.is_root:
            return _ONLY_ROOT
        names = scope.path.split("/")[:-1]
        paths = ("".join(f"{name}/" for name in names[:length]) for length in range(1, len(names) + 1))
        return [ROOT, *(above for path in paths if (above := self.scope(path)) is not None)]

    def encode(self) -> bytes:
        """The stored form."""
        return msgspec.msgpack.encode(_Table(format=FORMAT, namespaces=self.by_path, dropping=self.dropping))

    @classmethod
    def decode(cls, record: bytes | None) -> Namespaces:
        """The namespaces in a record; none without one. Raises Corruption."""
        table = decode_record(record, _Table, "the table of namespaces")
        return cls({}) if table is None else cls(table.namespaces, table.dropping)


def canonical(namespace: str) -> str:
    """A namespace as callers write it ("a/b", "/a/b/", "root", "") as a path that ends in "/", empty for the root.

    Raises InvalidArgument with the field "namespace"."""
    names = namespace.removeprefix("/").removesuffix("/")
    if names in ("", ROOT.id):
        return ""
    if len(names.encode(errors="surrogatepass")) > PATH_BYTES_MAX or names.count("/") >= DEPTH_MAX:
        raise InvalidArgument(
            f"the namespace is too long or too deep: at most {DEPTH_MAX} names of {NAME_BYTES_MAX} bytes",
            field="namespace",
        )
    try:
        for name in names.split("/"):
            check_name(name)
    except InvalidArgument:
        raise InvalidArgument(
            'the namespace is not a path of names separated by "/"; leave it out for the root', field="namespace"
        ) from None
    return names + "/"


async def stored_namespaces(txn: Transaction) -> Namespaces:
    """The namespaces as of a transaction. Raises Corruption."""
    return await txn.parsed(TABLE_PATH, Namespaces.decode)
