"""The ACME paths under each of a mount's directories, and the config/acme endpoint."""

import ipaddress
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

import msgspec

from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.forms import Networks
from holdfast.core.plugin.internal.error_kinds import MISSING_PREREQUISITE
from holdfast.core.plugin.names import PAGING
from holdfast.core.plugin.presentation import EDITS_ONLY, NO_FORM, Reference
from holdfast.engines.pki import records
from holdfast.engines.pki.acme import accounts, challenges, directory, management, nonces, orders, store
from holdfast.engines.pki.acme import revoke_cert as revoking
from holdfast.engines.pki.acme.directory import signed_handler
from holdfast.engines.pki.acme.store import Config
from holdfast.engines.pki.references import ISSUER_REFERENCE
from holdfast.engines.pki.role import Role
from holdfast.proto.errors import InvalidArgument

_POLICIES = ("not-required", "new-account-required", "always-required")

CONFIG: Mapping[str, Field] = {
    "enabled": Boolean("Enable ACME.", null_value=False),
    "allowed_issuers": Texts(
        "The issuers that ACME may use, by id or name. * allows all.",
        default=None,
        refers_to=replace(ISSUER_REFERENCE, built_in=("*", "default")),
        if_empty=IfEmpty.NOTHING,
    ),
    "allowed_roles": Texts(
        "The roles that ACME may use. * allows all, and also the directory without a role.",
        default=None,
        refers_to=Reference("role", "roles", built_in=("*",)),
        if_empty=IfEmpty.NOTHING,
    ),
    "allow_role_ext_key_usage": Boolean(
        "Use the role's extended key usages instead of only server authentication.", null_value=False
    ),
    "default_directory_policy": Text(
        "The policy of the directory without a role: sign-verbatim, role:NAME or forbid.", default=None
    ),
    "dns_resolver": Text(
        "The DNS server for validation, as ADDRESS:PORT. If empty, the node's resolver is used.", default=None
    ),
    "eab_policy": Text(
        "Which accounts require an external account binding (EAB): new accounts, all, or none.",
        choices=_POLICIES,
        default=None,
    ),
    "max_ttl": Duration("The maximum validity period of ACME certificates."),
    "allowed_addresses": Networks(
        "The networks that validation may connect to. If empty, all except loopback, link-local and multicast.",
        default=None,
    ),
}
_MESSAGE: Mapping[str, Field] = {
    name: Text(help_, bytes_max=256 * 1024)
    for name, help_ in (
        ("protected", "The protected JWS header, in base64url."),
        ("payload", "The JWS payload, in base64url. Empty for a POST-as-GET request."),
        ("signature", "The JWS signature, in base64url."),
    )
}
_CAPTURES = {
    "issuer": "An issuer's id or name.",
    "role": "The name of the role.",
    "account": "The ACME account's id.",
    "order": "The ACME order's id.",
    "authorization": "The ACME authorization's id.",
    "challenge": "http-01, dns-01 or tls-alpn-01.",
    "binding": "The id of the EAB key.",
}
_DIRECTORIES = ("acme", "roles/{role}/acme", "issuer/{issuer}/acme", "issuer/{issuer}/roles/{role}/acme")

_SIGNED = {
    "new-account": (
        signed_handler(accounts.new_account, jwk=True, kid=False),
        "Create an account, or find the account of a key.",
    ),
    "account/{account}": (signed_handler(accounts.update_account), "Read or update an ACME account."),
    "key-change": (signed_handler(accounts.change_key), "Change an ACME account's key."),
    "new-order": (signed_handler(orders.new_order), "Create an ACME order for a certificate."),
    "orders": (signed_handler(orders.list_orders), "List an ACME account's orders."),
    "order/{order}": (signed_handler(orders.read), "Read an ACME order."),
    "order/{order}/finalize": (signed_handler(orders.finalize), "Finalize an order with a CSR."),
    "order/{order}/cert": (signed_handler(orders.certificate), "Download an order's certificate."),
    "authorization/{authorization}": (signed_handler(challenges.read), "Read or deactivate an ACME authorization."),
    "challenge/{authorization}/{challenge}": (
        signed_handler(challenges.respond),
        "Request the validation of a challenge.",
    ),
    "revoke-cert": (signed_handler(revoking.revoke, jwk=True), "Revoke a certificate."),
}


def paths() -> Iterator[PathSpec]:
    """Yield all ACME paths."""
    yield _path(
        "config/acme",
        "The ACME configuration.",
        {
            Operation.READ: OperationSpec(read_config, "Read the ACME configuration."),
            Operation.UPDATE: OperationSpec(write_config, "Update the ACME configuration.", CONFIG),
        },
        null_clears=True,
    )
    list_eab = {Operation.LIST: OperationSpec(accounts.list_eab_keys, "List the ids of unused EAB keys.")}
    yield _path("eab", "Unused external account binding (EAB) keys.", list_eab)
    delete_eab = {Operation.DELETE: OperationSpec(accounts.delete_eab_key, "Delete an EAB key.")}
    yield _path("eab/{binding}", "An external account binding (EAB) key.", delete_eab)
    list_accounts = {Operation.LIST: OperationSpec(management.list_accounts, "List the ACME accounts' ids.", PAGING)}
    yield PathSpec("acme/mgmt/account/keyid", list_accounts, "The ACME accounts.", label="ACME accounts")
    yield _path(
        "acme/mgmt/account/keyid/{account}",
        "An ACME account.",
        {
            Operation.READ: OperationSpec(management.read_account, "Read the account and its orders."),
            Operation.UPDATE: OperationSpec(
                management.write_status, "Revoke or reinstate the account.", management.STATUS, presentation=EDITS_ONLY
            ),
        },
    )
    for base in _DIRECTORIES:
        read_directory = {
            Operation.READ: OperationSpec(directory.read_directory, "Read the URLs of the ACME endpoints.")
        }
        yield _path(f"{base}/directory", "An ACME directory.", read_directory, public=True)
        nonce = {Operation.READ: OperationSpec(directory.new_nonce, "Get a new ACME nonce.")}
        yield _path(f"{base}/new-nonce", "Single-use ACME nonces.", nonce, public=True)
        create_eab = {Operation.UPDATE: OperationSpec(accounts.create_eab_key, "Create an EAB key.", serialize=False)}
        yield _path(
            f"{base}/new-eab",
            "Creates external account binding (EAB) keys, which authorize a client to create an ACME account.",
            create_eab,
        )
        for pattern, (handler, help_) in _SIGNED.items():
            operations = {Operation.UPDATE: OperationSpec(handler, help_, _MESSAGE, serialize=False)}
            yield _path(f"{base}/{pattern}", f"ACME: {help_}", operations, public=True)


def _path(
    pattern: str,
    help_: str,
    operations: Mapping[Operation, OperationSpec],
    *,
    public: bool = False,
    null_clears: bool = False,
) -> PathSpec:
    captures = {name: text for name, text in _CAPTURES.items() if f"{{{name}}}" in pattern}
    if public:
        operations = {operation: replace(spec, presentation=NO_FORM) for operation, spec in operations.items()}
    return PathSpec(pattern, operations, help_, captures=captures, unauthenticated=public, null_clears=null_clears)


async def read_config(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Return the ACME configuration."""
    config = await store.config(view)
    values: dict[str, Any] = {name: getattr(config, name) for name in CONFIG}
    body = {name: list(value) if isinstance(value, tuple) else value for name, value in values.items()}
    return Response(data=body, warnings=_missing_url_warnings(config, (await records.load_settings(view)).path))


async def write_config(ctx: HandlerContext, view: StorageView) -> Response:
    """Validate and update the ACME configuration."""
    before = await store.config(view)
    if ctx.data["eab_policy"] == "" and before.eab_policy == "always-required":  # "" requires it only of new accounts
        raise InvalidArgument(
            f"eab_policy is empty: send one of {', '.join(_POLICIES)}, or omit it to keep the policy",
            field="eab_policy",
        )
    changed = msgspec.structs.replace(before, **{name: value for name, value in ctx.data.items() if value is not None})
    for name in ("allowed_roles", "allowed_issuers"):
        if not getattr(changed, name):
            raise InvalidArgument(f"{name} must not be empty: use * to allow all, or set enabled=false", field=name)
    if changed.dns_resolver:
        _check_server(changed.dns_resolver)
    if not changed.max_ttl:
        raise InvalidArgument("max_ttl must be greater than 0", field="max_ttl")
    policy = changed.default_directory_policy
    default_role = policy.removeprefix("role:") if policy.startswith("role:") else ""
    if not default_role and policy not in ("sign-verbatim", "forbid"):
        raise InvalidArgument(
            "default_directory_policy must be sign-verbatim, role:NAME or forbid", field="default_directory_policy"
        )
    roles = {
        *(() if changed.allowed_roles == store.ANY else changed.allowed_roles),
        *((default_role,) if default_role else ()),
    }
    for role in roles:
        if await records.find(view, f"roles/{role}", Role) is None:
            raise InvalidArgument("the role does not exist: create it at roles/<name> first", field="allowed_roles")
    if default_role and changed.allowed_roles != store.ANY and default_role not in changed.allowed_roles:
        raise InvalidArgument("the role in default_directory_policy is not in allowed_roles", field="allowed_roles")
    index = await records.load_index(view)
    for issuer in () if changed.allowed_issuers == store.ANY else changed.allowed_issuers:
        if not records.resolve(index.issuers, issuer, index.issuer):
            raise InvalidArgument("allowed_issuers names an issuer that does not exist", field="allowed_issuers")
    if changed.enabled:
        if missing := _missing_url_warnings(changed, (await records.load_settings(view)).path):
            raise InvalidArgument(missing[0], field="enabled", details=MISSING_PREREQUISITE)
        await nonces.ensure_hmac_key(ctx, view)
    records.save(view, "acme/config", changed)
    return await read_config(ctx, view)


def _missing_url_warnings(config: Config, path: str) -> tuple[str, ...]:
    if path or not config.enabled:
        return ()
    return ("clients need the mount's URL: write path=https://HOST:8200/v1/MOUNT to config/cluster",)


def _check_server(text: str) -> None:
    address, _, port = text.rpartition(":")
    try:
        ipaddress.ip_address(address.strip("[]"))
        if not 0 < int(port) < 65536:
            raise ValueError
    except ValueError:
        raise InvalidArgument(
            "dns_resolver must be an IP address with a port, such as 10.0.0.2:53", field="dns_resolver"
        ) from None
