"""The paths by which a network rule can name a request, and the rules whose path can never match one."""

from collections.abc import Awaitable, Callable, Iterable, Sequence

from holdfast.common.policy_denials import trim_pattern
from holdfast.core.mounts.paths import Pattern
from holdfast.core.mounts.router import MatchedPath, Route
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount, mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin.effects import Check, EffectRequest
from holdfast.storage.transaction import Transaction

FindProblem = Callable[[Scope, str], Awaitable[str]]

type PatternsOf = Callable[[Mount], Sequence[Pattern]]

NO_MOUNT = "the rule's path is not in any mount or namespace, so the rule restricts nothing"
NO_ROUTE = "the rule's path is neither a path nor an object of its mount, so the rule restricts nothing"
LITERAL_PLUS = '"+" is not a wildcard in a network rule, so the rule restricts only a path that contains "+" itself'
WHITE_SPACE = "the rule's path has surrounding white space or an invisible character, so the rule restricts nothing"

_BUILT_IN = ("sys/", "auth/token/", "identity/", "cubbyhole/")


def list_object_paths(patterns_of: PatternsOf, route: Route | MatchedPath, names: Iterable[str]) -> Sequence[str]:
    """Return the paths by which network rules can name a request's objects: `secret/app` for `secret/data/app`."""
    if route.mount is None:
        return ()
    reserved = {pattern.segments[0] for pattern in patterns_of(route.mount) if pattern.segments}
    return [route.mount_path + name for name in names if name and name.partition("/")[0] not in reserved]


def split_effect(
    patterns_of: PatternsOf, route: Route | MatchedPath, effect: EffectRequest
) -> tuple[str | None, Sequence[str]]:
    """Return the `path` and the `aliases` with which `NetworkGuard.allows` checks a request's effect."""
    path = effect.full_path(route.mount_path)
    objects = list_object_paths(patterns_of, route, effect.captures.values())
    return (path, objects) if effect.check is Check.GRANTED else (None, [path, *objects])


async def find_problem(txn: Transaction, scope: Scope, path: str, patterns_of: PatternsOf) -> str:
    """Return one of the messages above if a rule's path seems to be a mistake, and otherwise ""."""
    if "+" in path.split("/"):
        return LITERAL_PLUS
    return WHITE_SPACE if trim_pattern(path) != path else await _find_missing_target(txn, scope, path, patterns_of)


async def _find_missing_target(txn: Transaction, scope: Scope, path: str, patterns_of: PatternsOf) -> str:
    """Return NO_MOUNT or NO_ROUTE if a rule's path matches no request at present, and otherwise ""."""
    is_glob = path.endswith("*")
    prefix = path[:-1] if is_glob else f"{path.removesuffix('/')}/".lstrip("/")
    namespaces = await stored_namespaces(txn)
    if any(namespace.startswith(scope.path + prefix) for namespace in namespaces.by_path):
        return ""
    target = namespaces.locate(scope.path.removesuffix("/"), prefix)
    mounts = (await mount_table(txn, target.scope)).mounts
    if target.path.startswith(_BUILT_IN) or any(mount.startswith(target.path) for mount in (*_BUILT_IN, *mounts)):
        return ""
    for mount_path, mount in mounts.items():
        if target.path.startswith(mount_path):
            *segments, partial = target.path.removeprefix(mount_path).split("/")
            patterns = patterns_of(mount)
            if not patterns or any(_can_begin(pattern, segments, partial) for pattern in patterns):
                return ""
            return "" if _can_name_object(patterns, segments, partial) else NO_ROUTE
    return NO_MOUNT


def _can_begin(pattern: Pattern, segments: Sequence[str], partial: str) -> bool:
    """Return whether a route pattern can match a path that starts with some whole segments and then a partial one."""
    if any(literal not in (None, segment) for literal, segment in zip(pattern.segments, segments, strict=False)):
        return False
    if len(segments) >= len(pattern.segments):
        return bool(pattern.rest) or (len(segments) == len(pattern.segments) and not partial)
    following = pattern.segments[len(segments)]
    return following is None or following.startswith(partial)


def _can_name_object(patterns: Sequence[Pattern], segments: Sequence[str], partial: str) -> bool:
    """Return whether path segments could be an object's name, such as a secret's, in one of the route patterns."""
    if segments and any(pattern.segments[:1] == (segments[0],) for pattern in patterns):
        return False
    is_one_segment = len(segments) + bool(partial) == 1
    return any(pattern.rest or (pattern.names and is_one_segment) for pattern in patterns)
