"""Orders: which hosts a certificate is wanted for, and the certificate once all of them were shown to be somebody's."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from holdfast.core.plugin import Caller
from holdfast.core.plugin.times import rfc3339
from holdfast.engines.pki import forms, keys, names, records, signing
from holdfast.engines.pki.acme import accounts, jws, store
from holdfast.engines.pki.acme.directory import Answer, Asked
from holdfast.engines.pki.acme.problems import Problem, malformed
from holdfast.engines.pki.acme.store import Authorization, Order
from holdfast.engines.pki.certificates import Names, Plan, Subject
from holdfast.engines.pki.records import Certificate
from holdfast.engines.pki.role import ANY_KEY, SUBJECT, Role
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

LIFE_S = store.DAY_S
"""How long somebody has for an order."""

IDENTIFIERS_MAX = 100
ORDERS_MAX = 1000
"""How many an account may have within some days."""

_HOST_MAX, _LABEL_MAX = 253, 63
"""How long a name may be in the DNS, and each part of it."""

_BY_HTTP, _BY_DNS = ("http-01",), ("dns-01",)

_PEM_CHAIN = "application/pem-certificate-chain"


async def make(asked: Asked) -> Answer:
    """Begin an order."""
    wanted = asked.message.members()
    if wanted.get("notBefore"):
        raise malformed("notBefore is not supported: certificates are valid immediately")
    identifiers = _identifiers(wanted.get("identifiers"))
    check_names(asked.directory.role, identifiers)
    folder = f"acme/of/{asked.account_id}"
    if len(await asked.view.list(folder, limit=ORDERS_MAX)) >= ORDERS_MAX:
        raise Problem(
            "rateLimited", f"the account has created {ORDERS_MAX} orders in the last few days: retry in a day"
        )
    not_after = _end(asked, wanted.get("notAfter"))
    accounts.used(asked)
    expires, authorizations = asked.now + LIFE_S, []
    for kind, value in identifiers:
        wildcard = value.startswith("*.")
        challenges = _BY_DNS if wildcard else _BY_HTTP if kind == "ip" else (*_BY_HTTP, *_BY_DNS)
        authorization = Authorization(
            account=asked.account_id, kind=kind, value=value.removeprefix("*."), wildcard=wildcard, expires=expires,
            directory=asked.directory.name, tokens={one: jws.encoded(asked.ctx.random_bytes(32)) for one in challenges},
        )  # fmt: skip
        authorizations.append(store.new_id(asked.ctx))
        records.save(asked.view, store.place("authz", authorizations[-1]), authorization)
    order = Order(
        account=asked.account_id, identifiers=identifiers, authorizations=tuple(authorizations), expires=expires,
        not_after=not_after,
    )  # fmt: skip
    order_id = store.new_id(asked.ctx)
    records.save(asked.view, store.place("orders", order_id), order)
    asked.view.put(f"{folder}/{order_id}", b"1")
    return await _shown(asked, order_id, order, 201)


async def read(asked: Asked) -> Answer:
    """An order, and how far it is."""
    return await _shown(asked, *await _own(asked))


async def of_account(asked: Asked) -> Answer:
    """The orders of an account."""
    found = await asked.view.list(f"acme/of/{asked.account_id}", limit=ORDERS_MAX)
    return Answer({"orders": [asked.url("order", one) for one in sorted(found)]})


async def finalize(asked: Asked) -> Answer:
    """Sign the request of an order whose hosts have all been shown."""
    order_id, order = await _own(asked)
    status, _ = await _status(asked, order)
    if status != store.READY:
        raise Problem("orderNotReady", f"the order is {status}: all its authorizations must be valid first")
    role = asked.directory.role
    check_names(role, order.identifiers)  # which may have changed since
    request = _request(jws.decoded(asked.message.members().get("csr"), "csr"))
    subject = _wanted(request, order)
    public = request.public_key()
    try:
        keys.check_public(public, "csr")
        kind, bits = keys.kind_of(public)
    except InvalidArgument as error:
        raise Problem("badCSR", error.message) from None
    if keys.public_der(public) == jws.der_of(asked.key):
        raise Problem("badCSR", "the CSR uses the account key: generate a separate key for the certificate")
    if role.key_type != ANY_KEY and (kind != role.key_type or bits < role.key_bits):
        raise Problem("badCSR", f"the role requires a key of type {role.key_type} with at least {role.key_bits} bits")
    by_kind = {kind: tuple(value for one, value in order.identifiers if one == kind) for kind in ("dns", "ip")}
    places = {name: getattr(role, name) for name in SUBJECT}
    plan = Plan(
        public=keys.public_der(public), subject=Subject(common_name=subject, **places),
        names=Names(dns=by_kind["dns"], ips=by_kind["ip"]),
    )  # fmt: skip
    ctx = msgspec.structs.replace(asked.ctx, data={"not_after": order.not_after})
    try:
        answer = (await signing.signed(ctx, asked.view, role, plan)).data or {}
    except (InvalidArgument, FailedPrecondition, NotFound) as error:  # it is the issuer's or the role's
        raise Problem("serverInternal", error.message) from None
    if not role.no_store:
        path = f"certs/{answer['serial_number'].replace(':', '-')}"
        kept = await records.find(asked.view, path, Certificate)
        assert kept is not None, "it was put there just now"
        records.save(asked.view, path, msgspec.structs.replace(kept, account=asked.account_id))
    chain = [answer["certificate"], *answer["ca_chain"]]
    order = msgspec.structs.replace(order, certificate="\n".join(chain) + "\n")
    records.save(asked.view, store.place("orders", order_id), order)
    return await _shown(asked, order_id, order)


async def certificate(asked: Asked) -> Answer:
    """The certificate of an order, and those above it."""
    _, order = await _own(asked)
    if not order.certificate:
        raise Problem("orderNotReady", "the order has no certificate yet: finalize it first")
    return Answer(order.certificate.encode(), content_type=_PEM_CHAIN)


def check_names(role: Role, identifiers: tuple[tuple[str, str], ...]) -> None:
    """Raise Problem unless a role lets its certificates be for all of these."""
    dns = tuple(value for kind, value in identifiers if kind == "dns")
    ips = tuple(value for kind, value in identifiers if kind == "ip")
    try:
        names.names(role, Names(dns=dns, ips=ips), "", Caller(), repeat_cn=False)
    except InvalidArgument as error:
        raise Problem("rejectedIdentifier", error.message) from None


async def _own(asked: Asked) -> tuple[str, Order]:
    order_id = asked.ctx.fields["order"]
    order = await store.load(asked.view, "orders", order_id, Order)
    if order.account != asked.account_id:
        raise Problem("unauthorized", "the order belongs to another account")
    return order_id, order


async def _status(asked: Asked, order: Order) -> tuple[str, Mapping[str, Any] | None]:
    """How far an order is, by its authorizations, and what went wrong with one."""
    if order.certificate:
        return store.VALID, None
    if order.expires <= asked.now:
        return store.INVALID, malformed("the order has expired: create a new order").shown
    found = [await store.load(asked.view, "authz", one, Authorization) for one in order.authorizations]
    for one in found:
        if one.status in (store.INVALID, store.DEACTIVATED):
            return store.INVALID, one.problem
    return store.READY if all(one.status == store.VALID for one in found) else store.PENDING, None


async def _shown(asked: Asked, order_id: str, order: Order, status: int = 200) -> Answer:
    url = asked.url("order", order_id)
    state, problem = await _status(asked, order)
    body: dict[str, Any] = {
        "status": state,
        "expires": rfc3339(datetime.fromtimestamp(order.expires, UTC)),
        "identifiers": [{"type": kind, "value": value} for kind, value in order.identifiers],
        "authorizations": [asked.url("authorization", one) for one in order.authorizations],
        "finalize": f"{url}/finalize",
    }
    if order.not_after:
        body["notAfter"] = order.not_after
    if order.certificate:
        body["certificate"] = f"{url}/cert"
    if problem:
        body["error"] = problem
    return Answer(body, status, headers=(("Location", url),))


def _identifiers(given: Any) -> tuple[tuple[str, str], ...]:
    if not isinstance(given, list) or not 0 < len(given) <= IDENTIFIERS_MAX:
        raise malformed(f"identifiers must be a list of 1 to {IDENTIFIERS_MAX} items")
    return tuple(dict.fromkeys(map(_identifier, given)))


def _identifier(given: Any) -> tuple[str, str]:
    kind, value = (given.get("type"), given.get("value")) if isinstance(given, dict) else (None, None)
    if not isinstance(value, str) or kind not in ("dns", "ip"):
        raise Problem("unsupportedIdentifier", "each identifier must have the type dns or ip, and a value")
    found = _named(value)
    if kind == "ip":
        if found[0] != "ip" or "%" in value:
            raise malformed("an identifier of type ip must be an IP address")
        return found
    host = found[1].removeprefix("*.")
    numeric = host.rpartition(".")[2].isdigit()
    if found[0] != "dns" or "*" in host or numeric or not names.is_host(host) or len(found[1]) > _HOST_MAX:
        raise Problem("rejectedIdentifier", "an identifier of type dns must be a host name, optionally preceded by *.")
    if any(len(label) > _LABEL_MAX for label in host.split(".")):
        raise Problem("rejectedIdentifier", f"each label of a host name must have at most {_LABEL_MAX} characters")
    return found


def _named(value: str) -> tuple[str, str]:
    """A name, as somebody wrote it, as the identifier that it is."""
    try:
        return "ip", str(ipaddress.ip_address(value))
    except ValueError:
        return "dns", names.in_dns(value).lower().removesuffix(".")


def _request(der: bytes) -> x509.CertificateSigningRequest:
    try:
        request = x509.load_der_x509_csr(der)
        pem = request.public_bytes(Encoding.PEM).decode()
        return forms.read_request(pem)
    except (*forms.UNREADABLE, InvalidArgument):
        raise Problem("badCSR", "csr is not a valid CSR that is signed by its own key") from None


def _wanted(request: x509.CertificateSigningRequest, order: Order) -> str:
    """The common name of a request, which has to ask for what was ordered and nothing else."""
    try:
        found, common_name = names.of_request(request), names.common_name_of(request)
    except InvalidArgument as error:
        raise Problem("badCSR", error.message) from None
    asked = {("dns", _named(one)[1]) for one in found.dns} | {("ip", one) for one in found.ips}
    if common_name:
        asked.add(_named(common_name))
    if found.emails or found.uris or found.others or asked != set(order.identifiers):
        raise Problem("badCSR", "the names in csr differ from the order's identifiers")
    return common_name


def _end(asked: Asked, text: Any) -> str:
    """When a certificate is to end, if that was said."""
    if not text:
        return ""
    try:
        if signing.read_time(text if isinstance(text, str) else "") <= asked.now:
            raise malformed("notAfter is in the past")
    except InvalidArgument as error:
        raise malformed(error.message.replace("not_after", "notAfter")) from None
    return str(text)
