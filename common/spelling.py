"""Recognizes misspelled names."""

import re
from collections.abc import Iterable

_SHORT_NAME = 4
"""Up to this length, two edits lead to an unrelated word, as from `ttl` to `url`."""

_SEPARATORS = re.compile(r"[-_. ]")


def find_intended(name: str, known: Iterable[str]) -> str | None:
    """Return the known name that an unknown one most likely stands for, or None if it resembles none.

    It is within two edits, or within one if it is short. Letter case and word separators may differ too, so
    `tokenBoundCidr` stands for `token_bound_cidrs`.
    """
    name, candidates = name.lower(), sorted(known)
    joined = _SEPARATORS.sub("", name)
    for edits in (0, 1):
        for candidate in candidates:
            if is_near_miss(joined, _SEPARATORS.sub("", candidate.lower()), edits):
                return candidate
    for candidate in candidates:
        is_distinctive = len(candidate) > _SHORT_NAME or (len(name) == len(candidate) and set(name) == set(candidate))
        if is_distinctive and is_near_miss(name, candidate.lower()):
            return candidate
    return None


def mentions_tls(name: str) -> bool:
    """Return whether an unknown setting asks for TLS, which would not be used if the setting were ignored."""
    return "tls" in name.lower() or "ssl" in name.lower()


def is_near_miss(name: str, known: str, edits_max: int = 2) -> bool:
    """Return whether at most `edits_max` inserted, deleted or replaced characters turn one name into the other."""
    if abs(len(name) - len(known)) > edits_max:
        return False
    for index, (written, expected) in enumerate(zip(name, known, strict=False)):
        if written != expected:
            return edits_max > 0 and any(
                is_near_miss(name[index + in_name :], known[index + in_known :], edits_max - 1)
                for in_name, in_known in ((1, 0), (0, 1), (1, 1))
            )
    return True
