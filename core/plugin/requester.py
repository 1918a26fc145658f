"""The caller who scheduled some work, stored so that a periodic task can act with no more than that caller's rights."""

import msgspec

from holdfast.core.plugin.internal.context import HandlerContext
from holdfast.core.token_origins import Ceiling, LoginAlias
from holdfast.storage.redacted import Redacted


class Requester(Redacted, frozen=True, kw_only=True):
    """What policies and network rules decide by. It is not a credential, and it outlives the caller's token."""

    namespace_uuid: str
    namespace: str
    """The path of the token's namespace."""
    policies: tuple[str, ...]
    """The token's own policies. Those of its entity and groups are looked up at each use."""
    entity_id: str
    remote_address: str
    accessor: str
    display_name: str
    ceilings: tuple[Ceiling, ...] | msgspec.UnsetType = msgspec.UNSET
    login_alias: LoginAlias | msgspec.UnsetType = msgspec.UNSET


def requester_of(ctx: HandlerContext) -> Requester:
    """Return the caller of a request."""
    caller = ctx.caller
    return Requester(
        namespace_uuid=caller.scope.uuid,
        namespace=caller.scope.path,
        policies=tuple(caller.token_policies),
        entity_id=caller.entity_id,
        remote_address=ctx.remote_address,
        accessor=caller.accessor,
        display_name=caller.display_name,
        ceilings=msgspec.UNSET if caller.token is None else caller.token.ceilings,
        login_alias=msgspec.UNSET if caller.token is None else caller.token.inherited_login_alias,
    )
