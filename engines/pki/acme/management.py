"""The operator's endpoints for ACME accounts: list, inspect, revoke and reinstate. They require a token."""

from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.common.certificates.x509_reader import parse_certificate
from holdfast.core.plugin import Field, HandlerContext, Response, StorageView, Text
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.plugin.names import names_in, paced
from holdfast.engines.pki import encoding, records
from holdfast.engines.pki.acme import store
from holdfast.engines.pki.acme.directory import account_of
from holdfast.engines.pki.acme.orders import ORDERS_MAX, order_status
from holdfast.engines.pki.acme.store import Account, Order
from holdfast.engines.pki.encoding import read_certificates_der
from holdfast.proto.errors import FailedPrecondition, NotFound

STATUS: Mapping[str, Field] = {
    "status": Text(
        "The new status: revoked blocks the account, and valid reinstates it.",
        choices=(store.VALID, store.REVOKED),
        required=True,
    )
}


async def list_accounts(ctx: HandlerContext, view: StorageView) -> Response:
    """List the ids of the ACME accounts."""
    names, warnings = await names_in(ctx, view, "acme/accounts")
    return Response(data={"keys": names}, warnings=warnings)


async def read_account(ctx: HandlerContext, view: StorageView) -> Response:
    """Return an ACME account with its stored orders."""
    account_id, account, orders = ctx.fields["account"], await _load_account(ctx, view), []
    async for order_id in paced(sorted(await view.list(f"acme/of/{account_id}", limit=ORDERS_MAX))):
        order = await records.find(view, store.storage_path("orders", order_id), Order)
        if order is not None:
            status, _ = await order_status(view, order, int(ctx.now.timestamp()))
            orders.append({"order_id": order_id, "status": status, **_order_to_response(order)})
    return Response(data={**_account_to_response(account_id, account), "orders": orders})


async def write_status(ctx: HandlerContext, view: StorageView) -> Response:
    """Revoke or reinstate an ACME account. Its certificates remain valid."""
    account_id, account, status = ctx.fields["account"], await _load_account(ctx, view), ctx.data["status"]
    if account.status == store.DEACTIVATED:
        raise FailedPrecondition("the client has permanently deactivated this account: it must register a new account")
    if account.status != status:
        revoked = int(ctx.now.timestamp()) if status == store.REVOKED else 0
        account = msgspec.structs.replace(account, status=status, revoked=revoked)
        records.save(view, f"acme/accounts/{account_id}", account)
    return Response(data=_account_to_response(account_id, account))


async def _load_account(ctx: HandlerContext, view: StorageView) -> Account:
    account = await account_of(view, ctx.fields["account"])
    if account is None:
        raise NotFound("no ACME account with this id exists: list acme/mgmt/account/keyid")
    return account


def _account_to_response(account_id: str, account: Account) -> dict[str, Any]:
    return {
        "key_id": account_id,
        "status": account.status,
        "contacts": list(account.contact),
        "directory": f"{account.directory}/",
        "created_time": rfc3339_of(account.created) if account.created else "",
        "revoked_time": rfc3339_of(account.revoked) if account.revoked else "",
        "eab": {"eab_id": account.binding, "key_type": "hs"} if account.binding else {},
    }


def _order_to_response(order: Order) -> dict[str, Any]:
    issued = (
        parse_certificate(read_certificates_der(order.certificate, "certificate")[0]) if order.certificate else None
    )
    return {
        "identifiers": [value for _, value in order.identifiers],
        "order_expiry": rfc3339_of(order.expires),
        "cert_serial_number": encoding.format_serial(issued.serial_number) if issued else "",
        "cert_expiry": rfc3339_of(issued.not_valid_after_utc.timestamp()) if issued else "",
    }
