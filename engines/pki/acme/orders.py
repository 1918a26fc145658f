"""ACME order endpoints: create an order, finalize it once all identifiers are validated, and fetch the certificate."""

import ipaddress
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import msgspec
from cryptography import x509

from holdfast.common.unpadded_base64 import encode_unpadded
from holdfast.core.plugin import Caller, StorageView
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.engines.pki import encoding as forms
from holdfast.engines.pki import keys, records
from holdfast.engines.pki.acme import accounts, jws, store
from holdfast.engines.pki.acme.directory import AcmeRequest, AcmeResponse
from holdfast.engines.pki.acme.problems import Problem, SigningUnavailable, malformed
from holdfast.engines.pki.acme.store import Authorization, Order
from holdfast.engines.pki.issuance import issuance_steps as signing
from holdfast.engines.pki.issuance import name_validation as names
from holdfast.engines.pki.records import Certificate
from holdfast.engines.pki.role import ANY_KEY, SUBJECT, Role
from holdfast.engines.pki.x509_builder import CertificateTemplate, Subject, SubjectAltNames
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, Overloaded, Unavailable

ORDER_TTL_S = store.DAY_S
"""The lifetime of an order and its authorizations."""

IDENTIFIERS_MAX = 100
ORDERS_MAX = 1000
"""The maximum number of stored orders per account. Orders are deleted after a few days."""

_HOST_MAX, _LABEL_MAX = 253, 63
"""The maximum lengths of a DNS name and of a label."""

_BY_HTTP, _BY_DNS = ("http-01",), ("dns-01",)
_BY_TLS = ("tls-alpn-01",)

_PEM_CHAIN = "application/pem-certificate-chain"


async def new_order(request: AcmeRequest) -> AcmeResponse:
    """Create an order, with a pending authorization for each identifier."""
    payload = request.message.fields()
    if payload.get("notBefore"):
        raise malformed("notBefore is not supported: certificates are valid immediately")
    identifiers = _identifiers(payload.get("identifiers"))
    check_names(request.directory.role, identifiers)
    folder = f"acme/of/{request.account_id}"
    if await request.view.is_full(folder, ORDERS_MAX):
        raise Problem(
            "rateLimited", f"the account has created {ORDERS_MAX} orders in the last few days: retry in a day"
        )
    not_after = _validate_not_after(request, payload.get("notAfter"))
    accounts.record_account_use(request)
    expires, authorizations = request.now + ORDER_TTL_S, []
    for kind, value in identifiers:
        wildcard = value.startswith("*.")
        challenges = _BY_DNS if wildcard else _BY_HTTP if kind == "ip" else (*_BY_HTTP, *_BY_DNS, *_BY_TLS)
        authorization = Authorization(
            account=request.account_id,
            kind=kind,
            value=value.removeprefix("*."),
            wildcard=wildcard,
            expires=expires,
            directory=request.directory.name,
            tokens={challenge: encode_unpadded(request.ctx.random_bytes(32)) for challenge in challenges},
        )
        authorizations.append(store.new_id(request.ctx))
        records.save(request.view, store.storage_path("authz", authorizations[-1]), authorization)
    order = Order(
        account=request.account_id,
        identifiers=identifiers,
        authorizations=tuple(authorizations),
        expires=expires,
        not_after=not_after,
    )
    order_id = store.new_id(request.ctx)
    records.save(request.view, store.storage_path("orders", order_id), order)
    request.view.put(f"{folder}/{order_id}", b"1")
    return await _order_response(request, order_id, order, 201)


async def read(request: AcmeRequest) -> AcmeResponse:
    """Return an order and its status."""
    return await _order_response(request, *await _load_own_order(request))


async def list_orders(request: AcmeRequest) -> AcmeResponse:
    """List the URLs of the account's orders."""
    with request.view.listings(checked=False):  # a read, although ACME sends it as a POST
        order_ids = await request.view.list(f"acme/of/{request.account_id}", limit=ORDERS_MAX)
    return AcmeResponse({"orders": [request.url("order", order_id) for order_id in sorted(order_ids)]})


async def finalize(asked: AcmeRequest) -> AcmeResponse:
    """Sign the CSR of an order whose authorizations are all valid."""
    order_id, order = await _load_own_order(asked)
    status, _ = await order_status(asked.view, order, asked.now)
    if status != store.READY:
        raise Problem("orderNotReady", f"the order is {status}: all its authorizations must be valid first")
    role = asked.directory.role
    check_names(role, order.identifiers)  # the role may have changed since the order was created
    request = _parse_csr(jws.decode_base64url(asked.message.fields().get("csr"), "csr"))
    subject = _check_csr_names(request, order)
    public = request.public_key()
    try:
        keys.check_public(public, "csr")
        kind, bits = keys.type_and_bits(public)
    except InvalidArgument as error:
        raise Problem("badCSR", error.message) from None
    if keys.public_der(public) == jws.der_of(asked.key):
        raise Problem("badCSR", "the CSR uses the account key: generate a separate key for the certificate")
    if role.key_type != ANY_KEY and (kind != role.key_type or 0 < bits < role.key_bits):
        raise Problem("badCSR", f"the role requires a key of type {role.key_type} with at least {role.key_bits} bits")
    by_kind = {
        kind: tuple(value for identifier_type, value in order.identifiers if identifier_type == kind)
        for kind in ("dns", "ip")
    }
    attributes = {name: getattr(role, name) for name in SUBJECT}
    plan = CertificateTemplate(
        public=keys.public_der(public),
        subject=Subject(order=role.subject_order, common_name=subject, **attributes),
        names=SubjectAltNames(dns=by_kind["dns"], ips=by_kind["ip"]),
    )
    ctx = msgspec.structs.replace(asked.ctx, data={"not_after": order.not_after})
    try:
        # Most ACME clients cannot ask for a shorter TTL.
        issued = (await signing.sign_and_store(ctx, asked.view, role, plan, instead_of_err="truncate")).data or {}
    except (InvalidArgument, FailedPrecondition, NotFound) as error:  # a fault of the issuer or role, not the client
        raise Problem("serverInternal", error.message) from None
    except Unavailable, Overloaded:
        raise SigningUnavailable from None
    if not role.no_store:
        path = f"certs/{issued['serial_number'].replace(':', '-')}"
        record = await records.find(asked.view, path, Certificate)
        assert record is not None, "it was put there just now"
        records.save(asked.view, path, msgspec.structs.replace(record, account=asked.account_id))
    chain = [issued["certificate"], *issued["ca_chain"]]
    order = msgspec.structs.replace(order, certificate="\n".join(chain) + "\n")
    records.save(asked.view, store.storage_path("orders", order_id), order)
    return replace(await _order_response(asked, order_id, order), certified=order.identifiers)


async def certificate(request: AcmeRequest) -> AcmeResponse:
    """Return an order's certificate chain in PEM."""
    _, order = await _load_own_order(request)
    if not order.certificate:
        raise Problem("orderNotReady", "the order has no certificate yet: finalize it first")
    return AcmeResponse(order.certificate.encode(), content_type=_PEM_CHAIN)


def check_names(role: Role, identifiers: tuple[tuple[str, str], ...]) -> None:
    """Raise Problem unless the role allows all identifiers."""
    dns = tuple(value for kind, value in identifiers if kind == "dns")
    ips = tuple(value for kind, value in identifiers if kind == "ip")
    try:
        names.names(role, SubjectAltNames(dns=dns, ips=ips), "", Caller(), repeat_cn=False)
    except InvalidArgument as error:
        raise Problem("rejectedIdentifier", error.message) from None


async def _load_own_order(request: AcmeRequest) -> tuple[str, Order]:
    order_id = request.ctx.fields["order"]
    order = await store.load(request.view, "orders", order_id, Order)
    if order.account != request.account_id:
        raise Problem("unauthorized", "the order belongs to another account")
    return order_id, order


async def order_status(view: StorageView, order: Order, now: int) -> tuple[str, Mapping[str, Any] | None]:
    """Return an order's status, derived from its authorizations, and the problem that invalidated it, if any."""
    if order.certificate:
        return store.VALID, None
    if order.expires <= now:
        return store.INVALID, malformed("the order has expired: create a new order").to_response
    authorizations = [await store.load(view, "authz", authz, Authorization) for authz in order.authorizations]
    for authz in authorizations:
        if authz.status in (store.INVALID, store.DEACTIVATED):
            return store.INVALID, authz.problem
    return store.READY if all(authz.status == store.VALID for authz in authorizations) else store.PENDING, None


async def _order_response(request: AcmeRequest, order_id: str, order: Order, status: int = 200) -> AcmeResponse:
    url = request.url("order", order_id)
    state, problem = await order_status(request.view, order, request.now)
    body: dict[str, Any] = {
        "status": state,
        "expires": rfc3339(datetime.fromtimestamp(order.expires, UTC)),
        "identifiers": [{"type": kind, "value": value} for kind, value in order.identifiers],
        "authorizations": [request.url("authorization", authz_id) for authz_id in order.authorizations],
        "finalize": f"{url}/finalize",
    }
    if order.not_after:
        body["notAfter"] = order.not_after
    if order.certificate:
        body["certificate"] = f"{url}/cert"
    if problem:
        body["error"] = problem
    return AcmeResponse(body, status, headers=(("Location", url),))


def _identifiers(value: Any) -> tuple[tuple[str, str], ...]:
    if not isinstance(value, list) or not 0 < len(value) <= IDENTIFIERS_MAX:
        raise malformed(f"identifiers must be a list of 1 to {IDENTIFIERS_MAX} items")
    return tuple(dict.fromkeys(map(_identifier, value)))


def _identifier(given: Any) -> tuple[str, str]:
    kind, value = (given.get("type"), given.get("value")) if isinstance(given, dict) else (None, None)
    if not isinstance(value, str) or kind not in ("dns", "ip"):
        raise Problem("unsupportedIdentifier", "each identifier must have the type dns or ip, and a value")
    identifier = _normalize_identifier(value)
    if kind == "ip":
        if identifier[0] != "ip" or "%" in value:
            raise malformed("an identifier of type ip must be an IP address")
        return identifier
    host = identifier[1].removeprefix("*.")
    numeric = host.rpartition(".")[2].isdigit()
    if identifier[0] != "dns" or "*" in host or numeric or not names.is_host(host) or len(identifier[1]) > _HOST_MAX:
        raise Problem("rejectedIdentifier", "an identifier of type dns must be a host name, optionally preceded by *.")
    if any(len(label) > _LABEL_MAX for label in host.split(".")):
        raise Problem("rejectedIdentifier", f"each label of a host name must have at most {_LABEL_MAX} characters")
    return identifier


def _normalize_identifier(value: str) -> tuple[str, str]:
    """Normalize a host name or IP address to a (type, value) identifier."""
    try:
        return "ip", str(ipaddress.ip_address(value))
    except ValueError:
        return "dns", names.to_idna(value).lower().removesuffix(".")


def _parse_csr(der: bytes) -> x509.CertificateSigningRequest:
    try:
        return forms.read_csr(forms.pem(der, "CERTIFICATE REQUEST")).fields
    except InvalidArgument:
        raise Problem("badCSR", "csr is not a valid CSR that is signed by its own key") from None


def _check_csr_names(request: x509.CertificateSigningRequest, order: Order) -> str:
    """Return the CSR's common name. Raise Problem unless the CSR's names equal the order's identifiers."""
    try:
        sans, common_name = names.csr_sans(request), names.csr_common_name(request)
    except InvalidArgument as error:
        raise Problem("badCSR", error.message) from None
    requested = {("dns", _normalize_identifier(name)[1]) for name in sans.dns} | {("ip", name) for name in sans.ips}
    if common_name:
        requested.add(_normalize_identifier(common_name))
    if sans.emails or sans.uris or sans.others or requested != set(order.identifiers):
        raise Problem("badCSR", "the names in csr differ from the order's identifiers")
    return common_name


def _validate_not_after(request: AcmeRequest, text: Any) -> str:
    """Validate an order's notAfter and return it, or "" if it is not set."""
    if not text:
        return ""
    try:
        if signing.read_time(text if isinstance(text, str) else "") <= request.now:
            raise malformed("notAfter is in the past")
    except InvalidArgument as error:
        raise malformed(error.message.replace("not_after", "notAfter")) from None
    return str(text)
