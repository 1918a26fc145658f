"""The one rule for a path in a question: who can use it, why it was denied, and what the audit log has about it.

- White space around it, a leading "/", and the `/v1/` of a pasted API path or URL are dropped.
- It may begin with child namespaces, and a KV secret may have its short path or its API path.
- A folder means everything below it. A final "/" or "*" always means a folder. Without one, a path is a folder if
  something is below it, unless a secret has that very name.

Requests are never authorized by this rule.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import aclosing
from dataclasses import dataclass
from urllib.parse import unquote

from holdfast.common.kv_paths import SECRET_ROUTES
from holdfast.common.policy_denials import read_denial
from holdfast.common.policy_patterns import intersect
from holdfast.core.mounts.paths import split
from holdfast.core.mounts.router import MatchedPath
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MountTable, find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin.names import scan
from holdfast.core.policy.acl import Acl
from holdfast.core.policy.evaluation import operation_spec
from holdfast.core.policy.kv_paths import SECRETS_FOLDER, locate_kv_path, resolve_api_path
from holdfast.core.request import Operation
from holdfast.proto.errors import InvalidArgument, NotFound, Unimplemented
from holdfast.storage.transaction import Transaction

type FindPath = Callable[[MountTable, str, Operation, Scope], MatchedPath]
"""`Router.find`."""

ANY_NAME = "…"
"""A placeholder for any path segment that no rule names explicitly."""

_API_PREFIX = re.compile(r"(?:https?://[^/]+/|/)?v1/")

_INVISIBLE = re.compile("[\u200b-\u200f\u2060\ufeff]")

_ALSO_FOLDER = 'a folder has the same name as this secret: end the path with "/" to ask about the folder'


@dataclass(frozen=True, repr=False)
class AskedPath:
    """What a typed path means. Both spellings of KV's paths are left as they were typed."""

    path: str
    """The path, without a final "/" or "*"."""
    prefix: str | None = None
    """For a folder, the text with which every path below it begins."""
    is_secret: bool = False
    """A KV secret exists at the path."""
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, repr=False)
class PolicyQuestion:
    """A typed path, as the policies see it."""

    path: str
    """The API path. For a folder, the text with which the API paths below it begin."""
    notes: tuple[str, ...]
    short_prefix: str | None = None
    """For a folder, `path` without KV's route. None for a single path."""
    is_secret: bool = False

    @property
    def is_folder(self) -> bool:
        """Whether the question is about everything below the path."""
        return self.short_prefix is not None

    @property
    def label(self) -> str:
        """The path for a response. That of a folder ends in "*"."""
        return f"{self.path}*" if self.is_folder else self.path

    def relative_to(self, namespace: str) -> PolicyQuestion:
        """Return the question as the policies of a child namespace see it. The path must begin with that namespace."""
        short_prefix = self.short_prefix and self.short_prefix.removeprefix(namespace)
        return PolicyQuestion(self.path.removeprefix(namespace), self.notes, short_prefix)

    def list_samples(self, acls: Iterable[Acl]) -> list[str]:
        """Return a path of the folder for each part of it that the rules may treat differently."""
        assert self.short_prefix is not None
        samples = dict.fromkeys(_sample("*", self.path))
        for pattern, is_denial in (found for acl in acls for found in acl.list_patterns()):
            meant = read_denial(pattern) if is_denial else pattern
            samples |= dict.fromkeys(_sample(meant, self.path))
            if is_denial:  # it may name the secrets without a route
                short = _sample(meant, self.short_prefix)
                samples |= dict.fromkeys(self.path + path.removeprefix(self.short_prefix) for path in short)
        return list(filter(_is_valid, samples))


async def read_asked_path(txn: Transaction, scope: Scope, typed: str) -> AskedPath:
    """Apply the rule to a path that is relative to a namespace."""
    return await txn.unchecked(_read(txn, scope, typed))


async def read_policy_question(
    txn: Transaction, scope: Scope, typed: str, operation: Operation, find: FindPath | None
) -> PolicyQuestion:
    """Apply the rule to a question about policies. Raises InvalidArgument if no request can have such a path."""
    asked = await read_asked_path(txn, scope, typed)
    split(asked.path, operation)
    if (
        asked.prefix is None
        and find is not None
        and await _has_routes_only_below(txn, scope, asked.path, operation, find)
    ):
        asked = AskedPath(asked.path, prefix=f"{asked.path}/")
    is_listed_folder = operation is Operation.LIST and not typed.rstrip().endswith("*")
    if asked.prefix is None or is_listed_folder:  # a list is one request, whose path is the folder
        path, notes = await resolve_api_path(txn, scope, asked.prefix or asked.path, operation)
        return PolicyQuestion(
            path, tuple(notes) if is_listed_folder else (*notes, *asked.notes), is_secret=asked.is_secret
        )
    kv_path = await locate_kv_path(txn, scope, asked.prefix)
    prefix = asked.prefix if kv_path is None else kv_path.api_path(operation)
    split(prefix + ANY_NAME, operation)
    notes = [f"this is a folder, so the answer is about everything below it: {prefix}*"]
    if prefix == asked.prefix:  # a folder may be named like one of KV's routes
        notes += (await resolve_api_path(txn, scope, prefix, operation))[1]
    return PolicyQuestion(prefix, tuple(notes), prefix if kv_path is None else kv_path.short_path())


def clean_path(typed: str) -> str:
    """Return a path without what is pasted along with it."""
    path = _INVISIBLE.sub("", typed).strip()
    if pasted := _API_PREFIX.match(path):
        return unquote(path[pasted.end() :].partition("?")[0])
    return path.removeprefix("/")


async def _read(txn: Transaction, scope: Scope, typed: str) -> AskedPath:
    literal = typed.removeprefix("/")
    path = clean_path(typed)
    if path != literal and await _is_literal(txn, scope, literal, path):
        path = literal
    name = path.removesuffix("*").removesuffix("/")
    is_secret, is_folder = await _look_up(txn, scope, name)
    if path != name and not (path.endswith("*") and (await _look_up(txn, scope, path))[0]):
        return AskedPath(name, prefix=path.removesuffix("*"))
    if is_secret or path != name:
        return AskedPath(path, is_secret=True, notes=(_ALSO_FOLDER,) if is_folder and path == name else ())
    return AskedPath(name, prefix=f"{name}/" if is_folder else None)


async def _is_literal(txn: Transaction, scope: Scope, literal: str, cleaned: str) -> bool:
    """Return whether what looks pasted is part of the path: a name may end in a space, and a mount may be called v1."""
    if any(await _look_up(txn, scope, literal.rstrip("/*"))):
        return True
    if not literal.startswith("v1/") or literal != literal.strip() or not (await _look_up(txn, scope, "v1"))[1]:
        return False
    return not (await _look_up(txn, scope, cleaned.partition("/")[0]))[1]


async def _has_routes_only_below(
    txn: Transaction, scope: Scope, path: str, operation: Operation, find: FindPath
) -> bool:
    """Return whether a path is a folder of routes, as `database/creds` is."""
    place = (await stored_namespaces(txn)).locate(scope.path, path)
    if (table := await find_mount_table(txn, place.scope)) is None:
        return False

    def is_routed(inner: str) -> bool:
        try:
            return operation_spec(find(table, inner, operation, place.scope), operation) is not None
        except InvalidArgument, NotFound, Unimplemented:
            return False

    return not is_routed(place.path) and is_routed(f"{place.path}/{ANY_NAME}")


async def _look_up(txn: Transaction, scope: Scope, path: str) -> tuple[bool, bool]:
    """Return whether a path is that of a KV secret, and whether secrets, mounts or namespaces are below it."""
    if not _is_valid(path):
        return False, False
    namespaces = await stored_namespaces(txn)
    if namespaces.scope(f"{scope.path}{path}/") is not None:
        return False, True
    place = namespaces.locate(scope.path, path)
    if (table := await find_mount_table(txn, place.scope)) is None:
        return False, False
    if any(mount_path.startswith(f"{place.path}/") for mount_path in table.mounts):
        return False, True
    try:
        _, mount, below = table.lookup(place.path.split("/"))
    except NotFound:
        return False, False
    if mount.type != "kv":
        return False, False
    if (kv_path := await locate_kv_path(txn, scope, path)) is not None and kv_path.is_api_path:
        if len(below) == 1:
            return False, below[0] in SECRET_ROUTES
        below = below[1:]
    view, record = txn.view(mount.records(place.scope)), "/".join((SECRETS_FOLDER, *below))
    async with aclosing(scan(view, record)) as children:
        return await view.get(record) is not None, await anext(children, None) is not None


def _sample(pattern: str, prefix: str) -> Iterator[str]:
    """Yield typical paths that match a pattern and begin with a prefix."""
    if not intersect(pattern, f"{prefix}*"):
        return
    *folders, start = prefix.split("/")
    first, *rest = pattern.split("/")[len(folders) :] or ["*"]
    if first == "+":
        first = start + ANY_NAME
    elif not first.startswith(start):
        first = f"{start}*"
    path = "/".join((*folders, first, *(ANY_NAME if name == "+" else name for name in rest))).replace("*", ANY_NAME)
    yield path
    if pattern.endswith("*"):
        yield f"{path}/{ANY_NAME}"


def _is_valid(path: str) -> bool:
    try:
        split(path, Operation.READ)
    except InvalidArgument:
        return False
    return True
