"""Parses the ARNs of IAM principals and matches them against a role's patterns."""

import re
from collections.abc import Collection

import msgspec

from holdfast.auth.common.rejections import LoginRejected

_FORM = re.compile(r"arn:([a-z-]+):(?:iam|sts):[a-z0-9-]*:([0-9]{12}):(user|role|assumed-role)/(.+)")


class Name(msgspec.Struct, frozen=True):
    """A principal's parsed ARN. kind: user, role or assumed-role. session: an assumed role's session name, which on EC2
    is the instance ID.
    """

    partition: str
    account: str
    kind: str
    name: str
    session: str = ""

    @property
    def canonical(self) -> str:
        """The canonical ARN: without a path, and with an assumed role replaced by the role."""
        kind = "role" if self.kind == "assumed-role" else self.kind
        return f"arn:{self.partition}:iam::{self.account}:{kind}/{self.name}"


def is_principal(arn: str) -> bool:
    """Return whether an ARN is a user's or a role's."""
    return _FORM.fullmatch(arn) is not None


def parse(arn: str) -> Name:
    """Parse an ARN. Raises LoginRejected unless it is a user's or a role's; an account root is rejected."""
    match = _FORM.fullmatch(arn)
    if match is None:
        raise LoginRejected("the principal is neither an IAM user nor a role")
    partition, account, kind, rest = match.groups()
    if kind == "assumed-role":
        name, _, session = rest.partition("/")
        return Name(partition, account, kind, name, session)
    return Name(partition, account, kind, rest.rpartition("/")[2])


def matches_any_pattern(arn: str, patterns: Collection[str]) -> bool:
    """Return whether an ARN matches one of the patterns.

    Only a trailing * is a wildcard. Any other * is literal, because an IAM path may contain that character.
    """
    return bool(arn) and any(
        arn.startswith(pattern[:-1]) if pattern.endswith("*") else arn == pattern for pattern in patterns
    )


def in_any_account(pattern: str) -> bool:
    """Return whether a pattern matches principals of more than one account."""
    return pattern.endswith("*") and re.match("arn:[a-z-]+:iam::[0-9]{12}:", pattern) is None


def needs_path(who: Name, patterns: Collection[str]) -> bool:
    """Return whether matching needs the role's path, which an assumed role's ARN omits."""
    roles = who.canonical.removesuffix(who.name)
    return any(pattern.endswith("*") and pattern.startswith(roles) and pattern != f"{roles}*" for pattern in patterns)
