"""Vault's `token_*` parameters, which the users and roles of every auth method have to configure the issued tokens.

An auth method stores `TokenParams` in its own record and builds a Login from them.
"""

from collections.abc import Mapping, Sequence
from typing import Annotated, Any

import msgspec

from holdfast.common import insecure
from holdfast.core.plugin import Boolean, Duration, Field, IfEmpty, Integer, Login, Text, TokenType
from holdfast.core.plugin.declared import NULL_UNTIL_WRITTEN, Pairs, Written, parameters, response, updated
from holdfast.core.plugin.forms import Metadata, Networks, Policies
from holdfast.core.plugin.internal.accounts import ACCOUNT_ID, AccountId
from holdfast.proto.errors import InvalidArgument

_TYPES = {
    "": (False, TokenType.SERVICE),
    "default": (False, TokenType.SERVICE),
    "default-service": (False, TokenType.SERVICE),
    "default-batch": (False, TokenType.BATCH),
    "service": (True, TokenType.SERVICE),
    "batch": (True, TokenType.BATCH),
}


def type_of(value: str) -> tuple[bool, TokenType]:
    """Parse a valid `token_type` value into whether it forces the token type, and that type.

    "service" and "batch" force the type. Values such as "default-batch" only set a default.
    """
    return _TYPES[value]


def root_risks(name: str, policies: Sequence[str]) -> list[insecure.Risk]:
    """Return a risk if a parameter grants the root policy. Vault stores it too, and the core rejects such a login."""
    problem = f"{name} has the root policy, which no auth method can grant, so these logins fail"
    return [insecure.Risk(name, problem, "remove the policy")] if "root" in policies else []


class TokenParams(msgspec.Struct, frozen=True, kw_only=True):
    """The stored `token_*` parameters of an auth method's user or role. Durations are in seconds; 0 means unset."""

    token_ttl: Annotated[int, Duration("Initial TTL of the issued tokens.", prominent=True)] = 0
    token_max_ttl: Annotated[int, Duration("Maximum TTL of the issued tokens, including renewals.", prominent=True)] = 0
    token_explicit_max_ttl: Annotated[
        int, Duration("Hard limit on the lifetime of the issued tokens, including periodic ones.")
    ] = 0
    token_period: Annotated[
        int, Duration("Issue periodic tokens: each renewal resets the TTL to this value, with no maximum TTL.")
    ] = 0
    token_policies: Annotated[
        tuple[str, ...],
        Policies("Policies to attach to the issued tokens.", as_written=True, prominent=True, if_empty=IfEmpty.NOTHING),
    ] = ()
    token_no_default_policy: Annotated[
        bool, Boolean("Do not attach the default policy to the issued tokens.", label="Omit the default policy")
    ] = False
    token_num_uses: Annotated[
        int, Integer("Maximum number of uses of an issued token; 0 for no limit.", maximum=2**31 - 1)
    ] = 0
    token_bound_cidrs: Annotated[
        tuple[str, ...],
        Networks(
            "CIDR blocks from which clients may log in and use the issued tokens.", as_written=True, bare_hosts=True
        ),
        NULL_UNTIL_WRITTEN,  # only at AppRole's token-bound-cidrs
    ] = ()
    token_type: Annotated[
        str,
        Text(
            'Type of the issued tokens: "service", "batch", "default-service" or "default-batch".',
            choices=tuple(filter(None, _TYPES)),
        ),
    ] = ""
    alias_metadata: Annotated[
        Pairs,
        Metadata("Custom metadata for the entity alias that a client's first login creates."),
    ] = ()
    written: Written = ()

    def changed(self, data: Mapping[str, Any], *, aliases: Mapping[str, str] | None = None) -> TokenParams:
        """Return the parameters updated from a request; omitted ones are unchanged. Raises InvalidArgument.

        aliases: the deprecated name of each parameter that has one.
        """
        params = updated(self, data, aliases=aliases)
        if params.token_max_ttl and params.token_ttl > params.token_max_ttl:
            raise InvalidArgument("token_ttl is longer than token_max_ttl", field="token_ttl")
        insecure.accept(params.risks())
        if type_of(params.token_type) == (True, TokenType.BATCH):
            for name in ("token_num_uses", "token_period"):
                if getattr(params, name):
                    raise InvalidArgument(f"a batch token cannot have {name.removeprefix('token_')}", field=name)
        return params

    def risks(self) -> list[insecure.Risk]:
        """Return the unwise parameters, for warnings. `changed` rejects them if the node forbids insecure settings."""
        return root_risks("token_policies", self.token_policies)

    def to_response(self) -> dict[str, Any]:
        """Return the parameters as response fields."""
        return response(self) | {"token_type": self.token_type or "default"}

    def login(
        self,
        alias: str,
        *,
        display_name: str = "",
        metadata: Mapping[str, str] | None = None,
        bound_cidrs: Sequence[str] | None = None,
        alias_metadata: Mapping[str, str] | None = None,
        renewal_data: Mapping[str, str] | None = None,
        case_insensitive: bool = False,
        account_id: AccountId = "",
    ) -> Login:
        """Return the Login for an authenticated client.

        bound_cidrs: overrides the stored CIDRs. account_id: spares the core the call of `account_of_login`. For the
        rest, see Login.
        """
        known = dict(renewal_data or {})
        if account_id:
            known[ACCOUNT_ID] = account_id
        forced, type_ = type_of(self.token_type)
        explicit = forced or self.token_type.startswith("default-")
        return Login(
            alias=alias,
            case_insensitive=case_insensitive,
            policies=self.token_policies,
            display_name=display_name,
            metadata=dict(metadata or {}),
            alias_metadata=None if alias_metadata is None else dict(alias_metadata),
            alias_custom_metadata=dict(self.alias_metadata),
            known=known,
            ttl_s=self.token_ttl,
            max_ttl_s=self.token_max_ttl,
            explicit_max_ttl_s=self.token_explicit_max_ttl,
            period_s=self.token_period,
            num_uses=self.token_num_uses,
            bound_cidrs=self.token_bound_cidrs if bound_cidrs is None else tuple(bound_cidrs),
            type=type_ if explicit else None,
            no_default_policy=self.token_no_default_policy,
        )


def token_risks(record: object) -> list[insecure.Risk]:
    """Return the risks of a record's `params` attribute, if it has token parameters."""
    params = getattr(record, "params", None)
    return params.risks() if isinstance(params, TokenParams) else []


TOKEN_FIELDS: Mapping[str, Field] = parameters(TokenParams)
"""The declarations of all token parameters. They keep the client's spelling, and an omitted parameter is None."""
