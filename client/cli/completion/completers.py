"""Completion candidates from the cluster: only names, never secret values.

Each completer is the `shell_complete` callback of an argument or option. Any error yields no candidates, so that
nothing is printed at the prompt. A use-limited token is detected with a request that consumes no use, and is then not
used.
"""

from collections.abc import Callable, Iterable, Mapping
from itertools import islice
from typing import TYPE_CHECKING, Any

import click
from click.shell_completion import CompletionItem

from holdfast.common.kv_paths import SECRET_ROUTES
from holdfast.proto.errors import HoldfastError

if TYPE_CHECKING:
    from holdfast.client.sync import Client

CALL_S = 1.0
"""The timeout of one request, which is not retried."""

NAMES_MAX = 10_000
"""The maximum number of names that are listed under a path."""

_MOUNTS_PATH = "sys/internal/ui/mounts"
_BUILTIN_PATHS = ("auth/", "cubbyhole/", "identity/", "sys/")

Items = list[CompletionItem[Any]]
Completer = Callable[[click.Context, click.Parameter, str], Items]
Find = Callable[["Client", click.Context, str], Iterable[str]]


def _completer(find: Find) -> Completer:
    """Return a completer that offers the names from `find` that start with the typed text."""

    def complete(context: click.Context, parameter: click.Parameter, incomplete: str) -> Items:  # noqa: ARG001
        try:
            with context.obj.grpc_client(timeout_s=CALL_S, max_retries=0, wrap_ttl_s=0) as client:
                names = {name for name in find(client, context, incomplete) if name.startswith(incomplete)}
                names.discard(_directory(incomplete))
        except HoldfastError:
            return []
        return [CompletionItem(name) for name in sorted(names)]

    return complete


def _lookup_mount(client: Client, path: str = "sys") -> Mapping[str, Any] | None:
    """Return the mount that serves a path, or None if further requests would consume token uses."""
    mount = client.logical.read(f"{_MOUNTS_PATH}/{path.strip('/')}").data or {}
    return None if mount.get("token_uses_limited", True) else mount


def _guarded_completer(find: Callable[[Client, str], Iterable[str]]) -> Completer:
    return _completer(lambda client, _context, typed: find(client, typed) if _lookup_mount(client) else ())


def _mounts(client: Client, kind: str) -> Mapping[str, Mapping[str, Any]]:
    table: Mapping[str, Mapping[str, Any]] = (client.logical.read(_MOUNTS_PATH).data or {})[kind]
    return table


def _keys(client: Client, path: str) -> list[str]:
    """List the keys under a path. The list is empty if there are none or listing is denied."""
    try:
        return [str(key) for key in (client.logical.list(path.strip("/")).data or {}).get("keys") or ()]
    except HoldfastError:
        return []


def _directory(path: str) -> str:
    """Return the path up to and including its last slash."""
    return path[: path.rfind("/") + 1]


def listed(path: str) -> Completer:
    """Return a completer that lists a fixed path."""
    return _guarded_completer(lambda client, _: _keys(client, path))


def plugins(kind: str) -> Completer:
    """Return a completer for the plug-in types of one kind: "secret", "auth" or "audit"."""

    def find(client: Client, _typed: str) -> list[str]:
        catalog = (client.logical.read("sys/plugins/catalog").data or {})["detailed"]
        return [entry["name"] for entry in catalog if entry["type"] == kind]

    return _guarded_completer(find)


def _namespaces(client: Client, typed: str) -> Iterable[str]:
    within = _directory(typed)
    return (within + key.rstrip("/") for key in _keys(client, f"{within}sys/namespaces"))  # a final slash is doubtful


def _leases(client: Client, typed: str) -> Iterable[str]:
    within = _directory(typed)
    return (within + key for key in _keys(client, f"sys/leases/lookup/{within}"))


def _secrets_below(client: Client, mount: str, typed: str) -> Iterable[str]:
    """List the secrets of a KV version 2 mount under the typed directory."""
    within = _directory(typed)
    return (within + name for name in islice(client.kv.list(within.strip("/"), mount=mount.strip("/")), NAMES_MAX))


def _versioned(mount: Mapping[str, Any]) -> bool:
    return mount["type"] == "kv" and (mount.get("options") or {}).get("version") != "1"


def _kv_paths(client: Client, context: click.Context, typed: str) -> Iterable[str]:
    """Complete `secret/myapp/db`, or `myapp/db` with -mount=secret."""
    named = str(context.params.get("mount") or "").strip("/")
    path = f"{named}/{typed}" if named else typed
    if "/" in path:
        mount = _lookup_mount(client, _directory(path))
        if mount is None:
            return ()
        base = str(mount["path"])
        if path.startswith(base):
            below = path.removeprefix(base)
            if _versioned(mount):
                names = _secrets_below(client, base, below)
            else:
                names = (_directory(below) + key for key in _keys(client, _directory(path)))
            return ((base + name).removeprefix(f"{named}/" if named else "") for name in names)
    return _kv_mounts(client, context, typed) if _lookup_mount(client) else ()


def _kv_mounts(client: Client, _context: click.Context, _typed: str) -> Iterable[str]:
    return (path for path, mount in _mounts(client, "secret").items() if mount["type"] == "kv")


def _any_path(client: Client, _context: click.Context, typed: str) -> Iterable[str]:
    """Complete API paths: mounts, the paths that their engines declare, and listed keys."""
    within = _directory(typed)
    mount = _lookup_mount(client, within or "sys")
    if mount is None:
        return
    yield from _BUILTIN_PATHS
    yield from _mounts(client, "secret")
    yield from (f"auth/{path}" for path in _mounts(client, "auth"))
    if not within:
        return
    base = str(mount["path"])
    below = within.removeprefix(base)
    response = client.logical.read(f"sys/internal/help/{base.strip('/')}").data or {}
    yield from (base + spec["pattern"].partition("{")[0] for spec in response["paths"])
    kind = next((f"{route}/" for route in SECRET_ROUTES if below.startswith(f"{route}/")), "")
    if _versioned(mount) and kind:
        yield from (f"{base}{kind}{name}" for name in _secrets_below(client, base, below.removeprefix(kind)))
    else:
        yield from (within + key for key in _keys(client, within))


def _parameters(client: Client, context: click.Context, _typed: str) -> Iterable[str]:
    """Complete the path's parameters as `name=`."""
    path = str(context.params.get("path") or "").strip("/")
    if not path or not _lookup_mount(client, path):
        return ()
    response = client.logical.read(f"sys/internal/help/{path}").data or {}
    operations = [operation for spec in response["paths"] for operation in spec["operations"].items()]
    return (f"{name}=" for kind, declared in operations if kind in ("create", "update") for name in declared["members"])


def data(context: click.Context, parameter: click.Parameter, incomplete: str) -> Items:
    """Complete a file name after `@`, and otherwise the path's parameters for `holdfast write`."""
    name, equals, value = incomplete.partition("=")
    if (value if equals else name).startswith("@"):
        return [CompletionItem(incomplete, type="file")]
    return _completer(_parameters)(context, parameter, incomplete) if context.command.name == "write" else []


def contexts(context: click.Context, parameter: click.Parameter, incomplete: str) -> Items:  # noqa: ARG001
    """Complete the name of a context. No cluster is contacted."""
    from holdfast.client.contexts.store import ContextStore

    return [CompletionItem(name) for name in ContextStore(context.obj.home).names() if name.startswith(incomplete)]


kv_paths = _completer(_kv_paths)
any_path = _completer(_any_path)
mounts = _guarded_completer(lambda client, _: _mounts(client, "secret"))
mount_names = _guarded_completer(lambda client, _: (path.rstrip("/") for path in _mounts(client, "secret")))
auth_mounts = _guarded_completer(lambda client, _: _mounts(client, "auth"))
namespaces = _guarded_completer(_namespaces)
leases = _guarded_completer(_leases)
policies = listed("sys/policies/acl")
audit_devices = _guarded_completer(lambda client, _: client.logical.read("sys/audit").data or {})
peers = _guarded_completer(lambda client, _: (peer.node_id for peer in client.raft.list_peers().peers))
seal_providers = _guarded_completer(
    lambda client, _: (provider.name for provider in client.seal_providers.list().providers)
)
