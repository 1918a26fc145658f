"""Vault's `token_*` parameters, which the users and roles of every auth method have to configure the issued tokens.

An auth method stores `TokenParams` in its own record and builds a Login from them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.plugin import Boolean, Duration, Field, Integer, Login, Text, TokenType
from holdfast.core.plugin.forms import Networks, Policies
from holdfast.proto.errors import InvalidArgument

_TYPES = {
    "": (False, TokenType.SERVICE),
    "default": (False, TokenType.SERVICE),
    "default-service": (False, TokenType.SERVICE),
    "default-batch": (False, TokenType.BATCH),
    "service": (True, TokenType.SERVICE),
    "batch": (True, TokenType.BATCH),
}

TOKEN_FIELDS: Mapping[str, Field] = {
    "token_ttl": Duration("Initial TTL of the issued tokens."),
    "token_max_ttl": Duration("Maximum TTL of the issued tokens, including renewals."),
    "token_explicit_max_ttl": Duration("Hard limit on the lifetime of the issued tokens, including periodic ones."),
    "token_period": Duration("Issue periodic tokens: each renewal resets the TTL to this value, with no maximum TTL."),
    "token_policies": Policies("Policies to attach to the issued tokens.", default=None),
    "token_no_default_policy": Boolean("Do not attach the default policy to the issued tokens."),
    "token_num_uses": Integer("Maximum number of uses of an issued token; 0 for no limit.", maximum=2**31 - 1),
    "token_bound_cidrs": Networks("CIDR blocks from which clients may log in and use the issued tokens.", default=None),
    "token_type": Text(
        'Type of the issued tokens: "service", "batch", "default-service" or "default-batch".',
        default=None,
        choices=tuple(filter(None, _TYPES)),
    ),
}
"""The declarations of all token parameters. An omitted parameter is None."""


def type_of(value: str) -> tuple[bool, TokenType]:
    """Parse a valid `token_type` value into whether it forces the token type, and that type.

    "service" and "batch" force the type. Values such as "default-batch" only set a default.
    """
    return _TYPES[value]


class TokenParams(msgspec.Struct, frozen=True, kw_only=True):
    """The stored `token_*` parameters of an auth method's user or role. Durations are in seconds; 0 means unset."""

    token_ttl: int = 0
    token_max_ttl: int = 0
    token_explicit_max_ttl: int = 0
    token_period: int = 0
    token_policies: tuple[str, ...] = ()
    token_no_default_policy: bool = False
    token_num_uses: int = 0
    token_bound_cidrs: tuple[str, ...] = ()
    token_type: str = ""

    def changed(self, data: Mapping[str, Any], *, aliases: Mapping[str, str] | None = None) -> TokenParams:
        """Return the parameters updated from a request; omitted ones are unchanged. Raises InvalidArgument.

        aliases: the deprecated name of each parameter that has one.
        """
        given: dict[str, Any] = {}
        for name in TOKEN_FIELDS:
            value = data.get(name)
            if value is None:
                value = data.get((aliases or {}).get(name, ""))
            if value is not None:
                given[name] = value
        params = msgspec.structs.replace(self, **given)
        if params.token_max_ttl and params.token_ttl > params.token_max_ttl:
            raise InvalidArgument("token_ttl is longer than token_max_ttl", field="token_ttl")
        if "root" in params.token_policies:
            raise InvalidArgument("an auth method cannot issue tokens with the root policy", field="token_policies")
        if type_of(params.token_type) == (True, TokenType.BATCH):
            for name in ("token_num_uses", "token_period"):
                if getattr(params, name):
                    raise InvalidArgument(f"a batch token cannot have {name.removeprefix('token_')}", field=name)
        return params

    def to_response(self) -> dict[str, Any]:
        """Return the parameters as response fields."""
        return {
            name: list(value) if isinstance(value := getattr(self, name), tuple) else value for name in TOKEN_FIELDS
        } | {"token_type": self.token_type or "default"}

    def login(
        self,
        alias: str,
        *,
        display_name: str = "",
        metadata: Mapping[str, str] | None = None,
        bound_cidrs: Sequence[str] | None = None,
        alias_metadata: Mapping[str, str] | None = None,
        known: Mapping[str, str] | None = None,
        case_insensitive: bool = False,
    ) -> Login:
        """Return the Login for an authenticated client. bound_cidrs: overrides the stored CIDRs. For the rest, see
        Login.
        """
        forced, type_ = type_of(self.token_type)
        explicit = forced or self.token_type.startswith("default-")
        return Login(
            alias=alias,
            case_insensitive=case_insensitive,
            policies=self.token_policies,
            display_name=display_name,
            metadata=dict(metadata or {}),
            alias_metadata=None if alias_metadata is None else dict(alias_metadata),
            known=dict(known or {}),
            ttl_s=self.token_ttl,
            max_ttl_s=self.token_max_ttl,
            explicit_max_ttl_s=self.token_explicit_max_ttl,
            period_s=self.token_period,
            num_uses=self.token_num_uses,
            bound_cidrs=self.token_bound_cidrs if bound_cidrs is None else tuple(bound_cidrs),
            type=type_ if explicit else None,
            no_default_policy=self.token_no_default_policy,
        )
