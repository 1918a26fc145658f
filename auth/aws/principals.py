"""Names of AWS (ARNs) and whether a role is bound to them. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection

import msgspec

from holdfast.auth.common.rejections import Refused

_FORM = re.compile(r"arn:([a-z-]+):(?:iam|sts):[a-z0-9-]*:([0-9]{12}):(user|role|assumed-role)/(.+)")


class Name(msgspec.Struct, frozen=True):
    """Of a principal. kind: user, role or assumed-role. session: of an assumed role; on EC2 the instance's id."""

    partition: str
    account: str
    kind: str
    name: str
    session: str = ""

    @property
    def canonical(self) -> str:
        """As people know it: without a path, and an assumed role as the role."""
        kind = "role" if self.kind == "assumed-role" else self.kind
        return f"arn:{self.partition}:iam::{self.account}:{kind}/{self.name}"


def parse(arn: str) -> Name:
    """Raises Refused for what can have no role here, such as the account itself."""
    found = _FORM.fullmatch(arn)
    if found is None:
        raise Refused("it is neither an IAM user nor a role")
    partition, account, kind, rest = found.groups()
    if kind == "assumed-role":
        name, _, session = rest.partition("/")
        return Name(partition, account, kind, name, session)
    return Name(partition, account, kind, rest.rpartition("/")[2])


def bound(arn: str, patterns: Collection[str]) -> bool:
    """Whether an ARN is one of some. A * counts at the end only, for a path may hold one."""
    return any(arn.startswith(one[:-1]) if one.endswith("*") else arn == one for one in patterns)


def in_any_account(pattern: str) -> bool:
    """Whether a pattern leaves open whose the principals are that it takes."""
    return pattern.endswith("*") and re.match("arn:[a-z-]+:iam::[0-9]{12}:", pattern) is None


def needs_path(who: Name, patterns: Collection[str]) -> bool:
    """Whether a pattern asks for the path of an assumed role, which its name leaves out."""
    roles = who.canonical.removesuffix(who.name)
    return any(one.endswith("*") and one.startswith(roles) and one != f"{roles}*" for one in patterns)
