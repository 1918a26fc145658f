"""What the cluster knows, for shells to complete: names only, never a value.

Each function here is the `shell_complete` of arguments and options. Whatever goes wrong, there is nothing to complete:
a prompt is no place for errors. A token with a limited number of uses is asked about, which is free, and then left
alone.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from itertools import islice
from typing import TYPE_CHECKING, Any

import click
from click.shell_completion import CompletionItem

from holdfast.proto.errors import HoldfastError

if TYPE_CHECKING:
    from holdfast.client.sync import Client

CALL_S = 1.0
"""How long one question may take. It is asked once."""

NAMES_MAX = 10_000
"""How many names below a path are looked through."""

_FREE = "sys/internal/ui/mounts"
_ALWAYS_THERE = ("auth/", "cubbyhole/", "identity/", "sys/")
_OF_VERSIONS = ("data/", "delete/", "destroy/", "subkeys/", "undelete/")

Items = list[CompletionItem[Any]]
Completer = Callable[[click.Context, click.Parameter, str], Items]
Find = Callable[["Client", click.Context, str], Iterable[str]]


def _completer(find: Find) -> Completer:
    """The names that `find` gives and that begin with what was typed."""

    def complete(context: click.Context, parameter: click.Parameter, incomplete: str) -> Items:  # noqa: ARG001
        try:
            with context.obj.client(timeout_s=CALL_S, max_retries=0, wrap_ttl_s=0) as client:
                names = {name for name in find(client, context, incomplete) if name.startswith(incomplete)}
                names.discard(_directory(incomplete))
        except HoldfastError:
            return []
        return [CompletionItem(name) for name in sorted(names)]

    return complete


def _may_ask(client: Client, path: str = "sys") -> Mapping[str, Any] | None:
    """The mount that serves a path; None where looking around would take a use of the token."""
    answer = client.logical.read(f"{_FREE}/{path.strip('/')}").data or {}
    return None if answer.get("token_uses_limited", True) else answer


def _asking(find: Callable[[Client, str], Iterable[str]]) -> Completer:
    return _completer(lambda client, _context, typed: find(client, typed) if _may_ask(client) else ())


def _mounts(client: Client, kind: str) -> Mapping[str, Mapping[str, Any]]:
    found: Mapping[str, Mapping[str, Any]] = (client.logical.read(_FREE).data or {})[kind]
    return found


def _keys(client: Client, path: str) -> list[str]:
    """The names below a path; none where there are none or the token may not list them."""
    try:
        return [str(key) for key in (client.logical.list(path.strip("/")).data or {}).get("keys") or ()]
    except HoldfastError:
        return []


def _directory(path: str) -> str:
    """What is typed up to the last slash, with it."""
    return path[: path.rfind("/") + 1]


def listed(path: str) -> Completer:
    """The names that a fixed path lists."""
    return _asking(lambda client, _: _keys(client, path))


def plugins(kind: str) -> Completer:
    """The types of plug-ins of a kind: "secret", "auth" or "audit"."""

    def find(client: Client, _typed: str) -> list[str]:
        catalog = (client.logical.read("sys/plugins/catalog").data or {})["detailed"]
        return [entry["name"] for entry in catalog if entry["type"] == kind]

    return _asking(find)


def _namespaces(client: Client, typed: str) -> Iterable[str]:
    within = _directory(typed)
    return (within + key for key in _keys(client, f"{within}sys/namespaces"))


def _leases(client: Client, typed: str) -> Iterable[str]:
    within = _directory(typed)
    return (within + key for key in _keys(client, f"sys/leases/lookup/{within}"))


def _secrets_below(client: Client, mount: str, typed: str) -> Iterable[str]:
    """Paths in a mount with versions, below the directory that is typed."""
    within = _directory(typed)
    return (within + name for name in islice(client.kv.list(within.strip("/"), mount=mount.strip("/")), NAMES_MAX))


def _versioned(mount: Mapping[str, Any]) -> bool:
    return mount["type"] == "kv" and (mount.get("options") or {}).get("version") != "1"


def _kv_paths(client: Client, context: click.Context, typed: str) -> Iterable[str]:
    """`secret/myapp/db`, or with -mount=secret `myapp/db`."""
    named = str(context.params.get("mount") or "").strip("/")
    path = f"{named}/{typed}" if named else typed
    if "/" in path:
        mount = _may_ask(client, _directory(path))
        if mount is None:
            return ()
        base = str(mount["path"])
        if path.startswith(base):
            below = path.removeprefix(base)
            if _versioned(mount):
                found = _secrets_below(client, base, below)
            else:
                found = (_directory(below) + key for key in _keys(client, _directory(path)))
            return ((base + name).removeprefix(f"{named}/" if named else "") for name in found)
    return _kv_mounts(client, context, typed) if _may_ask(client) else ()


def _kv_mounts(client: Client, _context: click.Context, _typed: str) -> Iterable[str]:
    return (path for path, mount in _mounts(client, "secret").items() if mount["type"] == "kv")


def _any_path(client: Client, _context: click.Context, typed: str) -> Iterable[str]:
    """Paths as `holdfast read` takes them: mounts, what their engines declare, and what is listed there."""
    within = _directory(typed)
    mount = _may_ask(client, within or "sys")
    if mount is None:
        return
    yield from _ALWAYS_THERE
    yield from _mounts(client, "secret")
    yield from (f"auth/{path}" for path in _mounts(client, "auth"))
    if not within:
        return
    base = str(mount["path"])
    below = within.removeprefix(base)
    answer = client.logical.read(f"sys/internal/help/{base.strip('/')}").data or {}
    yield from (base + spec["pattern"].partition("{")[0] for spec in answer["paths"])
    kind = next((kind for kind in _OF_VERSIONS if below.startswith(kind)), "")
    if _versioned(mount) and kind:
        yield from (f"{base}{kind}{name}" for name in _secrets_below(client, base, below.removeprefix(kind)))
    else:
        yield from (within + key for key in _keys(client, within))


def _members(client: Client, context: click.Context, _typed: str) -> Iterable[str]:
    """The members that the path takes, as `name=`."""
    path = str(context.params.get("path") or "").strip("/")
    if not path or not _may_ask(client, path):
        return ()
    answer = client.logical.read(f"sys/internal/help/{path}").data or {}
    operations = [operation for spec in answer["paths"] for operation in spec["operations"].items()]
    return (f"{name}=" for kind, declared in operations if kind in ("create", "update") for name in declared["members"])


def data(context: click.Context, parameter: click.Parameter, incomplete: str) -> Items:
    """What follows `@` is a file; before that, for `holdfast write`, the members that the path takes."""
    name, equals, value = incomplete.partition("=")
    if (value if equals else name).startswith("@"):
        return [CompletionItem(incomplete, type="file")]
    return _completer(_members)(context, parameter, incomplete) if context.command.name == "write" else []


kv_paths = _completer(_kv_paths)
any_path = _completer(_any_path)
mounts = _asking(lambda client, _: _mounts(client, "secret"))
mount_names = _asking(lambda client, _: (path.rstrip("/") for path in _mounts(client, "secret")))
auth_mounts = _asking(lambda client, _: _mounts(client, "auth"))
namespaces = _asking(_namespaces)
leases = _asking(_leases)
policies = listed("sys/policies/acl")
audit_devices = _asking(lambda client, _: client.logical.read("sys/audit").data or {})
peers = _asking(lambda client, _: (peer.node_id for peer in client.raft.list_peers().peers))
seal_providers = _asking(lambda client, _: (provider.name for provider in client.seal_providers.list().providers))
