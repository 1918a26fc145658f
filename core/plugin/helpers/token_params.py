"""The `token_*` parameters that every auth method's users and roles have, with Vault's names and meanings: what the
tokens are like that come of a login. A method stores `TokenParams` within its own record and makes a Login of them."""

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
    "token_ttl": Duration("How long the token lives at first."),
    "token_max_ttl": Duration("How long it may be renewed."),
    "token_explicit_max_ttl": Duration("It never lives longer than this, however it is renewed."),
    "token_period": Duration("A renewal gives this much again, without a maximum."),
    "token_policies": Policies("The token's policies.", default=None),
    "token_no_default_policy": Boolean("Whether it does without the policy default."),
    "token_num_uses": Integer("How often it may be used; 0 for no limit.", maximum=2**31 - 1),
    "token_bound_cidrs": Networks("The networks that one may log in from and use the token from.", default=None),
    "token_type": Text(
        '"service", "batch", "default-service" or "default-batch".', default=None, choices=tuple(filter(None, _TYPES))
    ),
}
"""Every parameter, as operations declare it. What is not sent is None."""


def type_of(given: str) -> tuple[bool, TokenType]:
    """What a checked token_type says: whether it insists, and on what."""
    return _TYPES[given]


class TokenParams(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters as stored. Durations are in seconds, 0 for none."""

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
        """With what a request gives, as TOKEN_FIELDS read it; what it leaves out stays. aliases: older names of
        parameters, by parameter.

        Raises InvalidArgument, naming the member."""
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
            raise InvalidArgument("an auth method gives no token the policy root", field="token_policies")
        if type_of(params.token_type) == (True, TokenType.BATCH):
            for name in ("token_num_uses", "token_period"):
                if getattr(params, name):
                    raise InvalidArgument(f"a batch token has no {name.removeprefix('token_')}", field=name)
        return params

    def shown(self) -> dict[str, Any]:
        """As they are answered."""
        return {
            name: list(value) if isinstance(value := getattr(self, name), tuple) else value for name in TOKEN_FIELDS
        } | {"token_type": self.token_type or "default"}

    def login(
        self, alias: str, *, display_name: str = "", metadata: Mapping[str, str] | None = None,
        bound_cidrs: Sequence[str] | None = None,
        alias_metadata: Mapping[str, str] | None = None,
        known: Mapping[str, str] | None = None,
    ) -> Login:  # fmt: skip
        """What the core is to make of somebody whom the method has recognised. bound_cidrs: in place of the stored
        ones. The others: see Login."""
        insists, type_ = type_of(self.token_type)
        said = insists or self.token_type.startswith("default-")
        return Login(
            alias=alias,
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
            type=type_ if said else None,
            no_default_policy=self.token_no_default_policy,
        )
