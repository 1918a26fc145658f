"""The namespace table: one record, `shared/core/namespaces`, that every request reads in its transaction.

Without the record, only the root exists. Custom metadata is stored separately (`records.py`) to keep the table small.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property

import msgspec

from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.recent_changes import TableWrite, note_write
from holdfast.core.request import Request
from holdfast.proto.errors import InvalidArgument, NamespaceLocked
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.paths import check_name
from holdfast.storage.transaction import Transaction

TABLE_NAME = "namespaces"

TABLE_PATH = ROOT.shared(TABLE_NAME)

NAMESPACES_MAX = 10_000
"""The maximum number of non-root namespaces."""


DEPTH_MAX = 8
"""The maximum nesting depth below the root."""

NAME_BYTES_MAX = 64
"""The maximum length of a namespace name, in UTF-8 bytes."""

PATH_BYTES_MAX = DEPTH_MAX * (NAME_BYTES_MAX + 1)

_ONLY_ROOT = (ROOT,)

_SELF_PATHS = frozenset(("auth/token/lookup-self", "auth/token/renew-self", "auth/token/revoke-self"))


class Namespace(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """A namespace table entry. lock: the hash of the unlock key; None if the namespace is not locked."""

    id: str
    uuid: str
    lock: bytes | None = None


class _Table(msgspec.Struct, frozen=True, kw_only=True):
    format: int
    namespaces: dict[str, Namespace]
    dropping: tuple[str, ...] = ()
    writes: tuple[TableWrite, ...] | msgspec.UnsetType = msgspec.UNSET


class NamespacePath(msgspec.Struct, frozen=True):
    """A request's namespace and the path relative to it.

    missing: the requested namespace does not exist, and `scope` is its nearest existing ancestor.
    """

    scope: Scope
    path: str
    missing: bool = False

    def __repr__(self) -> str:
        return f"<NamespacePath {self.scope!r}>"


class Namespaces:
    """Namespaces by path, which ends in "/".

    dropping: prefixes of deleted namespaces that await garbage collection.
    writes: see `recent_changes.py`.
    """

    def __init__(
        self, namespaces: Mapping[str, Namespace], dropping: Sequence[str] = (), writes: Sequence[TableWrite] = ()
    ) -> None:
        self.writes = tuple(writes)
        self.by_path = dict(namespaces)
        self.dropping = tuple(dropping)

    @cached_property
    def paths_by_id(self) -> Mapping[str, str]:
        """The path of each namespace, by its ID."""
        return {namespace.id: path for path, namespace in self.by_path.items()}

    @cached_property
    def paths_by_uuid(self) -> Mapping[str, str]:
        """The path of each namespace, by the UUID in its storage prefixes."""
        return {namespace.uuid: path for path, namespace in self.by_path.items()}

    def scope(self, path: str) -> Scope | None:
        """Return the namespace at a path, or None."""
        if not path:
            return ROOT
        entry = self.by_path.get(path)
        return None if entry is None else Scope(entry.id, entry.uuid, path)

    def scopes(self) -> list[Scope]:
        """Return all namespaces in path order, the root first."""
        return [ROOT, *(Scope(self.by_path[path].id, self.by_path[path].uuid, path) for path in sorted(self.by_path))]

    def subtree(self, top: Scope, *, first: Scope) -> Iterator[Scope]:
        """Yield a namespace and its descendants, beginning with `first`, which is one of them."""
        yield first
        for path in ("", *self.by_path):
            if path != first.path and path.startswith(top.path) and (scope := self.scope(path)) is not None:
                yield scope

    def locked(self, path: str) -> bool:
        """Return whether the namespace at a path, or one of its ancestors, is locked."""
        return any(
            entry.lock is not None
            for end, character in enumerate(path, 1)
            if character == "/" and (entry := self.by_path.get(path[:end])) is not None
        )

    def check_open(self, scope: Scope) -> None:
        """Raise NamespaceLocked if a namespace or one of its ancestors is locked."""
        if self.locked(scope.path):
            raise NamespaceLocked(
                "the namespace or one of its parents is locked: run `holdfast namespace unlock` with the"
                " unlock key or a root token"
            )

    def scope_of_token(self, token: str) -> Scope:
        """Return the namespace named by a token's suffix, or the root if the suffix is unknown."""
        path = self.paths_by_id.get(token.rpartition(".")[2])
        return ROOT if path is None else self.scope(path) or ROOT

    def locate_request(self, request: Request) -> NamespacePath:
        """Like `locate`, but a token that addresses itself from an ancestor namespace is served in its own."""
        place = self.locate(request.namespace, request.path)
        if place.path in _SELF_PATHS and not place.missing:
            own = self.scope_of_token(request.token)
            if place.scope.contains(own):
                return NamespacePath(own, place.path)
        return place

    def locate(self, namespace: str, path: str) -> NamespacePath:
        """Resolve a request's namespace: the named one, extended by any child namespaces at the start of the path.

        Raises InvalidArgument if the name is malformed.
        """
        if not namespace and not self.by_path:
            return NamespacePath(ROOT, path)
        base = canonical(namespace)
        if base and base not in self.by_path:
            names = base.removesuffix("/").split("/")
            ancestor = next(
                entry
                for length in range(len(names) - 1, -1, -1)
                if (entry := self.scope("".join(f"{name}/" for name in names[:length]))) is not None
            )
            return NamespacePath(ancestor, base[len(ancestor.path) :] + path, missing=True)
        while self.by_path:
            name, separator, rest = path.partition("/")
            if not separator or not rest or f"{base}{name}/" not in self.by_path:
                break
            base, path = f"{base}{name}/", rest
        scope = self.scope(base)
        assert scope is not None
        return NamespacePath(scope, path)

    def from_root(self, scope: Scope) -> Sequence[Scope]:
        """Return a namespace and its ancestors, the root first."""
        if scope.is_root:
            return _ONLY_ROOT
        names = scope.path.split("/")[:-1]
        paths = ("".join(f"{name}/" for name in names[:length]) for length in range(1, len(names) + 1))
        return [ROOT, *(ancestor for path in paths if (ancestor := self.scope(path)) is not None)]

    def encode(self) -> bytes:
        """Encode the namespace table for storage."""
        table = _Table(
            format=FORMAT, namespaces=self.by_path, dropping=self.dropping, writes=self.writes or msgspec.UNSET
        )
        return msgspec.msgpack.encode(table)

    @classmethod
    def decode(cls, record: bytes | None) -> Namespaces:
        """Decode the table; a missing record is an empty table. Raises BadRecord."""
        table = decode_record(record, _Table, "the namespace table")
        return cls({}) if table is None else cls(table.namespaces, table.dropping, table.writes or ())


async def build_next_namespaces(
    txn: Transaction, namespaces: Mapping[str, Namespace], dropping: Sequence[str] | None = None
) -> Namespaces:
    """Return the table that replaces the stored one, with a note of what changes. dropping: None keeps it."""
    table = await stored_namespaces(txn)
    before, after = ({one.uuid: one for one in entries.values()} for entries in (table.by_path, namespaces))
    writes = await note_write(txn, TABLE_PATH, table.writes, before, after)
    return Namespaces(namespaces, table.dropping if dropping is None else dropping, writes)


def canonical(namespace: str) -> str:
    """Normalize a namespace ("a/b", "/a/b/", "root" or "") to a path that ends in "/", or to "" for the root.

    Raises InvalidArgument for the field "namespace".
    """
    names = namespace.removeprefix("/").removesuffix("/")
    if names in ("", ROOT.id):
        return ""
    if len(names.encode(errors="surrogatepass")) > PATH_BYTES_MAX or names.count("/") >= DEPTH_MAX:
        raise InvalidArgument(
            f"the namespace is too long or too deep: the limit is {DEPTH_MAX} levels of {NAME_BYTES_MAX} bytes each",
            field="namespace",
        )
    try:
        for name in names.split("/"):
            check_name(name)
    except InvalidArgument:
        raise InvalidArgument(
            'the namespace must be a path of names separated by "/"; omit it for the root namespace', field="namespace"
        ) from None
    return names + "/"


async def stored_namespaces(txn: Transaction) -> Namespaces:
    """Read the namespace table in a transaction. Raises BadRecord."""
    return await txn.parsed(TABLE_PATH, Namespaces.decode)
