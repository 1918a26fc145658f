"""The policy check for a request whose handler finds that it amounts to another one."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True, kw_only=True)
class Substitution:
    """What a handler uses in place of a part of its request, such as a name from a CSR in place of a parameter."""

    path: str = ""
    """Replaces the request's path, relative to the mount."""
    parameters: Mapping[str, Any] = field(repr=False, default_factory=dict)
    """Checked as if the request had sent them."""
    implied: Mapping[str, Any] = field(repr=False, default_factory=dict)
    """Parameters that are checked only against the rules that name them."""


async def accept_substitution(substitution: Substitution) -> str:  # noqa: ARG001  (the contract's form)
    """Deny nothing; the default for a context without policies."""
    return ""
