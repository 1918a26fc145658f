"""Tokens: storage, authentication and the `auth/token/` API. See "Tokens" in `core/DESIGN.md`."""

from holdfast.core.tokens.entries import ROOT_POLICY, TokenEntry
from holdfast.core.tokens.store import (
    NOBODY,
    REFUSED,
    TOKEN_CHARS,
    TOKEN_PREFIX,
    Known,
    by_token,
    check,
    create,
    create_root,
    create_salt,
    lookup,
    named,
    new_accessor,
    recognised,
    tokens_prefix,
    use,
)

__all__ = [
    "NOBODY",
    "REFUSED",
    "ROOT_POLICY",
    "TOKEN_CHARS",
    "TOKEN_PREFIX",
    "Known",
    "TokenEntry",
    "by_token",
    "check",
    "create",
    "create_root",
    "create_salt",
    "lookup",
    "named",
    "new_accessor",
    "recognised",
    "tokens_prefix",
    "use",
]
