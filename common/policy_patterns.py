"""The path patterns of policy rules: which paths they match, and how two of them relate.

A final `*` matches any suffix, and a `+` segment matches one segment. The node and `upgrade-check` share this module.
"""

from itertools import zip_longest

from holdfast.common.globs import matches_glob

type Priority = tuple[int, bool, int, int, str]

_NO_WILDCARD = 1 << 30


def priority(pattern: str) -> Priority:
    """Return a sort key that orders patterns from least to most specific.

    The order is Vault's ("Policies", priority matching): a later first wildcard wins; then no trailing `*`; then fewer
    `+` segments; then the longer pattern; then the lexicographically greater one.
    """
    segments = pattern.split("/")
    star = pattern.endswith("*")
    first, at = _NO_WILDCARD, 0
    for segment in segments:
        if segment == "+":
            first = at
            break
        at += len(segment) + 1
    if star:
        first = min(first, len(pattern) - 1)
    return first, not star, -segments.count("+"), len(pattern), pattern


def overlaps(pattern: str, prefix: str) -> bool:
    """Return whether a pattern can match a path below a prefix, or the prefix itself with or without its final "/"."""
    segments, prefix_segments = pattern.split("/"), prefix.removesuffix("/").split("/")
    for at, segment in enumerate(prefix_segments):
        if at >= len(segments):
            return False
        pattern_segment = segments[at]
        if at == len(segments) - 1 and pattern_segment.endswith("*"):
            return segment.startswith(pattern_segment[:-1])
        if pattern_segment not in ("+", segment):
            return False
    return True


def intersect(first: str, second: str) -> bool:
    """Return whether some path matches both patterns."""
    for one, other in zip_longest(first.split("/"), second.split("/")):
        if one is None or other is None:
            return False
        has_plus = "+" in (one, other)
        if one.endswith("*") or other.endswith("*"):
            return has_plus or _begins(one, other) or _begins(other, one)
        if one != other and not has_plus:
            return False
    return True


def _begins(glob: str, segment: str) -> bool:
    return glob.endswith("*") and segment.startswith(glob[:-1])


def matches(pattern: str, path: str) -> bool:
    """Return whether a pattern matches a path. A `*` before its end matches within its segment, as in a denial."""
    segments = pattern.split("/")
    names = path.split("/")
    if len(names) < len(segments) or (len(names) > len(segments) and not pattern.endswith("*")):
        return False
    return all(segment == "+" or matches_glob(name, segment) for segment, name in zip(segments, names, strict=False))


def covers(outer: str, inner: str) -> bool:
    """Return whether `outer` matches every path that `inner` matches. `outer` is read as in `matches`."""
    if inner.endswith("*") and not outer.endswith("*"):
        return False
    # A wildcard of `inner` is then text like any other, except that only a wildcard of `outer` may match it.
    pairs = zip(outer.split("/"), inner.split("/"), strict=False)
    if any(name == "+" and segment not in ("+", "*") for segment, name in pairs):
        return False
    return matches(outer, inner)


def lowercase_below(text: str, depth: int) -> str:
    """Return a path or a pattern in lower case, except for its first `depth` segments."""
    segments = text.split("/")
    return "/".join((*segments[:depth], *map(str.lower, segments[depth:])))
