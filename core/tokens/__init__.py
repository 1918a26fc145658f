"""Tokens: storage, authentication and the `auth/token/` API. See DESIGN.md."""

from holdfast.core.tokens.entries import ROOT_POLICY, TokenEntry
from holdfast.core.tokens.store import (
    INVALID_TOKEN_MESSAGE,
    NOBODY,
    TOKEN_CHARS,
    TOKEN_PREFIX,
    AuthenticatedToken,
    authenticate,
    by_accessor,
    by_token,
    check,
    create,
    create_root,
    create_salt,
    lookup,
    new_accessor,
    tokens_prefix,
    use,
)

__all__ = [
    "INVALID_TOKEN_MESSAGE",
    "NOBODY",
    "ROOT_POLICY",
    "TOKEN_CHARS",
    "TOKEN_PREFIX",
    "AuthenticatedToken",
    "TokenEntry",
    "authenticate",
    "by_accessor",
    "by_token",
    "check",
    "create",
    "create_root",
    "create_salt",
    "lookup",
    "new_accessor",
    "tokens_prefix",
    "use",
]
