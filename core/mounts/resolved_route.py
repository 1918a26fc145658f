"""Where a path leads, for a gateway: the same for both ways to name a namespace, and for every name of a mount. Pure.

Resolving needs the tables of namespaces and mounts, but no engine. The process that received a request can therefore do
it, even if it is a worker or the request is served by a leader of another release.
"""

from collections.abc import Mapping

from holdfast.core.mounts.paths import Pattern
from holdfast.core.mounts.table import AUTH_PREFIX, Kind, Mount, MountTable
from holdfast.core.request import Operation
from holdfast.proto.errors import NotFound
from holdfast.storage.redacted import Redacted

_BUILT_IN = ("sys", "auth/token", "identity", "cubbyhole")
"""Every namespace has these mounts, and no namespace or other mount can have their paths."""

ANY_AUTH_METHOD = "auth/*"


class ResolvedRoute(Redacted, frozen=True, kw_only=True):
    """A request's namespace, its mount's engine, and its path within each."""

    namespace: str = ""
    path: str = ""
    """Relative to the namespace."""
    engine: str = ""
    """As in an `Endpoint`, such as "kv", "auth/ldap" or "sys"; empty if no mount is known to serve the path."""
    segments: tuple[str, ...] = ()
    """The path within the mount."""
    mount: Mount | None = None

    @property
    def is_versioned_kv(self) -> bool:
        """Whether the mount is of KV version 2."""
        return self.engine == "kv" and self.mount is not None and self.mount.options.get("version") != "1"


def resolve_route(namespace: str, path: str, table: MountTable | None = None) -> ResolvedRoute:
    """Resolve a path within a namespace. Without that namespace's table, only built-in mounts are found."""
    segments = tuple(path.split("/"))
    for depth in (1, 2):
        if (engine := "/".join(segments[:depth])) in _BUILT_IN:
            return ResolvedRoute(namespace=namespace, path=path, engine=engine, segments=segments[depth:])
    if table is None:
        return ResolvedRoute(namespace=namespace, path=path)
    try:
        _, mount, below = table.lookup(segments)
    except NotFound:
        return ResolvedRoute(namespace=namespace, path=path)
    engine = AUTH_PREFIX + mount.type if mount.kind is Kind.AUTH else mount.type
    return ResolvedRoute(namespace=namespace, path=path, engine=engine, segments=tuple(below), mount=mount)


class Routes:
    """A set of routes. Each group has an engine and patterns like a `PathSpec`'s: "aws: creds/{name} sts/{name}"."""

    def __init__(self, *groups: str) -> None:
        self.patterns: dict[str, list[Pattern]] = {}
        for group in groups:
            engine, patterns = group.split(": ")
            self.patterns.setdefault(engine, []).extend(map(Pattern.compile, patterns.split()))

    def match(self, route: ResolvedRoute) -> Mapping[str, str] | None:
        """Return the captures of a route, or None if it is not in the set."""
        patterns = self.patterns.get(route.engine)
        if patterns is None and route.mount is not None and route.mount.kind is Kind.AUTH:
            patterns = self.patterns.get(ANY_AUTH_METHOD)
        for pattern in patterns or ():
            if (captures := pattern.match(route.segments, Operation.READ)) is not None:
                return captures
        return None

    def __contains__(self, route: ResolvedRoute) -> bool:
        return self.match(route) is not None
