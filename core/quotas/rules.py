"""The stored quotas of a namespace, and the selection of the quota that applies to a request.

They are one record, `<scope>/quotas/rules`. A quota's path is empty (the namespace and its descendants), a prefix of
whole segments (a mount, a child namespace or a path in an engine), or a prefix that ends in "*". A quota with a role
counts only logins with that role, ignoring case because some auth methods do.

One quota applies. A quota with a role wins over one without, then the longer path wins, and then a plain path wins over
the same path with "*".
"""

from collections.abc import Iterable
from typing import Any, Protocol

import msgspec

from holdfast.storage.decoding import FORMAT, decode_record

RULES_MAX = 1000
"""The maximum number of quotas per namespace."""


class RateLimit(msgspec.Struct, frozen=True, kw_only=True):
    """A rate limit quota.

    rate: requests per `interval_s` seconds.
    block_interval_s: how long a client is blocked after it exceeds the limit.
    group_by: "ip" for a limit per client address, "none" for a shared limit.
    """

    path: str = ""
    role: str = ""
    rate: float
    interval_s: int = 1
    block_interval_s: int = 0
    group_by: str = "ip"
    inheritable: bool | None = None
    """Has no effect: a namespace's quota always applies to its descendants. None if it was not written."""


class LeaseCount(msgspec.Struct, frozen=True, kw_only=True):
    """A lease count quota. max_leases: the maximum number of concurrent leases. path: without "*"."""

    path: str = ""
    max_leases: int

    @property
    def role(self) -> str:
        """The login role of a lease count quota: always empty, because logins create no leases."""
        return ""


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """The settings shared by a namespace's rate limits.

    exempt_paths: quota-style paths that are never limited.
    audit: whether rejections are audited.
    headers: whether a rejection states the limit.
    """

    exempt_paths: tuple[str, ...] = ()
    audit: bool = False
    headers: bool = False
    absolute_exempt_paths: tuple[str, ...] = ()
    """Only in the root namespace: paths, with their namespace, that the quotas of no namespace limit."""
    written: bool = False
    """Whether the settings were written, which in Vault removes the default exempt paths."""


class Quotas(msgspec.Struct, frozen=True, kw_only=True):
    """All quotas of a namespace, by name."""

    format: int = FORMAT
    rate_limits: dict[str, RateLimit] = {}
    lease_counts: dict[str, LeaseCount] = {}
    config: Config = Config()

    def encode(self) -> bytes:
        """Encode the quotas for storage."""
        return msgspec.msgpack.encode(self)

    @classmethod
    def decode(cls, record: bytes | None) -> Quotas:
        """Decode the quotas; a missing record means none. Raises BadRecord."""
        return decode_record(record, cls, "the quota record") or cls()


class Rule(Protocol):
    """A rule that is selected by path and role."""

    @property
    def path(self) -> str: ...

    @property
    def role(self) -> str: ...


class Rules[R: Rule]:
    """Compiled rules. A lookup is linear in the path's depth and in the number of rules with "*"."""

    def __init__(self, rules: Iterable[tuple[str, R]]) -> None:
        self._whole: dict[tuple[str, str], tuple[str, R]] = {}
        self._globs: list[tuple[str, str, R]] = []
        for name, rule in rules:
            if rule.path.endswith("*"):
                self._globs.append((rule.path[:-1], name, rule))
            else:
                self._whole[rule.path.removesuffix("/"), rule.role.lower()] = name, rule
        self._globs.sort(key=lambda glob: len(glob[0]), reverse=True)
        self.has_roles = any(rule.role for _, rule in self._whole.values()) or any(r.role for _, _, r in self._globs)

    def __bool__(self) -> bool:
        return bool(self._whole or self._globs)

    def deciding(self, path: str, role: str = "") -> tuple[str, R] | None:
        """Return the name of the rule that applies and the rule, or None."""
        path = path.removesuffix("/")
        if role and self.has_roles and (matched := self._deciding(path, role.lower())):
            return matched
        return self._deciding(path, "")

    def _deciding(self, path: str, role: str) -> tuple[str, R] | None:
        candidate, length = path, -1
        while (whole := self._whole.get((candidate, role))) is None and candidate:
            candidate = candidate.rpartition("/")[0]
        if whole is not None:
            length = len(candidate)
        for prefix, name, rule in self._globs:
            if len(prefix.removesuffix("/")) > length and rule.role.lower() == role and f"{path}/".startswith(prefix):
                return name, rule
        return whole


def exempt(paths: Iterable[str]) -> Rules[Any]:
    """Return rules that only test whether a path matches one of `paths`."""
    return Rules(("", RateLimit(path=path, rate=1.0)) for path in paths)
