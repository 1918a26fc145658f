"""What a denial in a policy covers, and which grants are exceptions to it. The node and `upgrade-check` share this.

depth: the number of segments before the route in a path of a KV version 2 mount, such as 1 in `secret/data/db`.
"""

import re

from holdfast.common.kv_paths import SECRET_ROUTES, KvPath
from holdfast.common.policy_patterns import covers, matches

UNRESOLVED = "\0"
"""Stands for a template's directive that has no value."""

_INVISIBLE = re.compile("[\u00ad\u200b\u200e\u200f\u202a-\u202e\u2060\u2066-\u2069\ufeff]")
"""What copying from a web page or a document can leave in a path. Joiners are omitted: some scripts need them."""

_STARS = re.compile(r"\*+")


def trim_pattern(pattern: str) -> str:
    """Return a pattern without surrounding white space and invisible characters."""
    trimmed = _INVISIBLE.sub("", pattern).strip()
    return pattern if trimmed == pattern else trimmed.removeprefix("/")


def read_denial(pattern: str) -> str:
    """Return the pattern that a denial stands for. It differs only if the written one has a mistake."""
    *folders, last = trim_pattern(pattern).split("/")
    segments = ["+" if not folder.strip(f"*{UNRESOLVED}") else folder for folder in folders]
    segments.append("+" if last and not last.strip(UNRESOLVED) else last)
    return _STARS.sub("*", "/".join(segments).replace(UNRESOLVED, "*"))


def is_exception(grant: str, denial: str, path: str = "") -> bool:
    """Return whether a grant's paths are a strict subset of a denial's. path: one that both match.

    The list of `a/b/` is also matched by a pattern for `a/b`, which then counts as if it ended in "/".
    """
    if grant == denial:
        return False
    if not path.endswith("/"):
        return covers(denial, grant)
    grant = grant if matches(grant, path) else f"{grant}/"
    if not matches(denial, path):
        return covers(f"{denial}/", grant)
    return grant != denial and covers(denial, grant)


def is_short_denial(denial: str, depth: int) -> bool:
    """Return whether a denial names a KV version 2 mount, and secrets in it without a route: `secret/shop/*`."""
    segments = denial.split("/", depth)
    return len(segments) > depth and segments[depth - 1] != "+" and not KvPath("", segments[depth]).is_api_pattern


def insert_route(short: str, depth: int, route: str) -> str:
    """Return a short path or pattern with a route after its mount."""
    segments = short.split("/", depth)
    return "/".join((*segments[:depth], route, *segments[depth:]))


def remove_route(path: str, depth: int) -> tuple[str, str]:
    """Return the short path and the route of an API path."""
    segments = path.split("/", depth + 1)
    route = segments.pop(depth)
    return "/".join(segments), route


def on_data_route(text: str, depth: int) -> str:
    """Return a path or a pattern with `data` in place of its route. One that spells out no route is unchanged."""
    segments = text.split("/", depth + 1)
    if len(segments) > depth and segments[depth] in SECRET_ROUTES:
        segments[depth] = "data"
    return "/".join(segments)


def reads_keys(path: str, depth: int) -> bool:
    """Return whether a path is on the route `subkeys/`, which returns the keys of a secret's data."""
    return "/subkeys/" in path and path.split("/", depth + 1)[depth : depth + 1] == ["subkeys"]


def protects_secret(denial: str, grant: str, depth: int) -> bool:
    """Return whether a denial of a secret's data overrides the grant of a route that changes it or reads its keys."""
    return not covers(denial, on_data_route(grant, depth))
