"""Chooses the token that stands for a person in `sys/why-denied`."""

from msgspec.structs import replace

from holdfast.core import tokens
from holdfast.core.identity.names import Person, find_person
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import paced, scan
from holdfast.core.tokens import AuthenticatedToken, global_store, tokens_prefix
from holdfast.core.tokens.store import by_hash
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.transaction import Transaction


async def find_person_token(ctx: HandlerContext, txn: Transaction, typed: str) -> tuple[AuthenticatedToken, str]:
    """Return the valid token of a person's latest login, or else one that has only their entity, and a note on which.

    Raises InvalidArgument unless the name is that of one person, in the request's namespace.
    """
    person = await find_person(txn, ctx.caller.scope, ctx.scope, typed)
    if person.scope != ctx.scope:
        home = person.scope.path or "the root namespace"
        raise InvalidArgument(f"the person belongs to {home}: ask there, with the path from there", field="person")
    entity_id = person.entity.id
    if (token := await txn.unchecked(_find_latest(ctx, txn, person))) is not None:
        entry = token.entry
        return token, f"this is for the token of {person.label} from {entry.path}, at {rfc3339(entry.created)}"
    note = (
        f"{person.label} has no stored token now, so only its own policies and its groups' count. A login adds"
        " those of its role or user"
    )
    return AuthenticatedToken("", replace(tokens.NOBODY.entry, policies=(), entity_id=entity_id), ctx.scope), note


async def _find_latest(ctx: HandlerContext, txn: Transaction, person: Person) -> AuthenticatedToken | None:
    """Read every token of the namespace. One that the person created counts only if they have none from a login."""
    own = []
    for store in (txn.view(tokens_prefix(ctx.scope)), global_store.view_of(txn, ctx.scope)):
        async for token_hash in paced([name async for name in scan(store, "id")]):
            token = await by_hash(store, token_hash, now=ctx.now, mounted=ctx.auth_mounts)
            if token is not None and token.entry.entity_id in person.ids:
                own.append(token)
    return max(own, key=lambda one: (not one.entry.path.startswith("auth/token/"), one.entry.created), default=None)
