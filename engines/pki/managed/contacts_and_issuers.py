"""The managed/contacts and managed/issuers endpoints.

A named issuer maps the issuer name in a managed certificate's issuance policy to the PKI role that signs.
"""

from typing import Any

import msgspec

from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.forms import Objects
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import names_in, paced
from holdfast.engines.pki import records
from holdfast.engines.pki.managed.fields import PERSON
from holdfast.engines.pki.managed.model import Contacts, NamedIssuer, Person
from holdfast.engines.pki.managed.policy_issuance import check_allowed
from holdfast.proto.errors import NotFound

_CONTACTS, ISSUERS = "managed-contacts", "managed-issuers"

CONTACTS = {
    "contacts": Objects("The complete list of contacts for managed certificates.", members=PERSON, count_max=100)
}


async def read_contacts(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    """Return the contacts for managed certificates."""
    contacts = await records.find(view, _CONTACTS, Contacts)
    if contacts is None:
        raise NotFound("no contacts are configured")
    return Response(data={"contacts": [msgspec.to_builtins(person) for person in contacts.people]})


async def write_contacts(ctx: HandlerContext, view: StorageView) -> Response:
    """Replace the contacts."""
    people = tuple(Person(**contact) for contact in ctx.data["contacts"])
    records.save(view, _CONTACTS, Contacts(people=people))
    return await read_contacts(ctx, view)


async def delete_contacts(ctx: HandlerContext, view: StorageView) -> Response:
    """Delete the contacts and return them."""
    before = await read_contacts(ctx, view)
    view.delete(_CONTACTS)
    return before


async def issuers(ctx: HandlerContext, view: StorageView) -> Response:
    """List the named issuers and their settings."""
    names, warnings = await names_in(ctx, view, ISSUERS)
    by_name = {name: await records.find(view, f"{ISSUERS}/{name}", NamedIssuer) async for name in paced(names)}
    info = {name: _issuer_to_response(name, issuer) for name, issuer in by_name.items() if issuer is not None}
    return Response(data={"keys": names, "key_info": info}, warnings=warnings)


async def read_issuer(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a named issuer's PKI role and settings."""
    return Response(data=_issuer_to_response(ctx.fields["name"], await _load(ctx, view)))


async def write_issuer(ctx: HandlerContext, view: StorageView) -> Response:
    """Create or update a named issuer. The caller must be allowed to issue with its role."""
    name, data = ctx.fields["name"], ctx.data
    before = await records.find(view, f"{ISSUERS}/{name}", NamedIssuer)
    role = data["role"] or (before.role if before else name)
    await check_allowed(ctx, role)
    changed = NamedIssuer(
        role=role,
        provider=data["provider"] or (before.provider if before else ""),
        organization=data["organization"] or (before.organization if before else ""),
        enabled=(before is None or before.enabled) if data["enabled"] is None else data["enabled"],
        created=before.created if before else ctx.now,
        updated=ctx.now,
    )
    records.save(view, f"{ISSUERS}/{name}", changed)
    return Response(data=_issuer_to_response(name, changed))


async def delete_issuer(ctx: HandlerContext, view: StorageView) -> Response:
    """Delete a named issuer, which maps a name in certificate policies to a PKI role.

    Certificates that use it are then renewed only if the role that they were authorized for has the same name.
    """
    before = await _load(ctx, view)
    view.delete(f"{ISSUERS}/{ctx.fields['name']}")
    return Response(data=_issuer_to_response(ctx.fields["name"], before))


async def _load(ctx: HandlerContext, view: StorageView) -> NamedIssuer:
    issuer = await records.find(view, f"{ISSUERS}/{ctx.fields['name']}", NamedIssuer)
    if issuer is None:
        raise NotFound("no issuer with this name exists")
    return issuer


def _issuer_to_response(name: str, issuer: NamedIssuer) -> dict[str, Any]:
    times = {"created_time": rfc3339(issuer.created), "updated_time": rfc3339(issuer.updated)}
    attributes = ("role", "provider", "organization", "enabled")
    return {"name": name, **{attribute: getattr(issuer, attribute) for attribute in attributes}, **times}
