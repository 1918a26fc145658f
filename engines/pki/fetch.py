"""The endpoints that fetch CA certificates, chains, CRLs and issued certificates."""

import asyncio
from collections.abc import AsyncGenerator
from datetime import UTC, datetime
from typing import Any

import msgspec
from cryptography import x509
from cryptography.x509.oid import NameOID

from holdfast.common.certificates.x509_reader import parse_certificate
from holdfast.core.plugin import HandlerContext, RawBody, Response, StorageView
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.contract import Handler
from holdfast.core.plugin.names import paced, scan, scan_sorted, select_page
from holdfast.engines.pki import encoding as forms
from holdfast.engines.pki import records
from holdfast.engines.pki.issuance.issuance_steps import authority_key_id
from holdfast.engines.pki.issuers import issuer_endpoints
from holdfast.engines.pki.records import Certificate, Issuer
from holdfast.engines.pki.revocation import crls, ledger
from holdfast.proto.errors import InvalidArgument, NotFound

DER, PEM, CRL_DER, CRL_PEM = (
    "application/pkix-cert",
    "application/pem-certificate-chain",
    "application/pkix-crl",
    "application/x-pem-file",
)

_CRL = "X509 CRL"
_PEM_CHUNK_BYTES = 48 * 2048
"""How much of a CRL is encoded without yielding: a whole number of lines."""


async def issuer_json(ctx: HandlerContext, view: StorageView) -> Response:
    """Return an issuer's certificate, chain, id and name, without its settings."""
    details = (await issuer_endpoints.read(ctx, view)).data or {}
    data = {name: details[name] for name in ("certificate", "ca_chain", "issuer_id", "issuer_name")}
    if ctx.data["details"]:
        issuer = await _issuer(ctx, view)
        parsed = [parse_certificate(der) async for der in paced(issuer.chain)]
        summaries = [{"subject": one.subject.rfc4514_string(), **_describe(one)} for one in parsed]
        data |= {"ca_chain_details": summaries, "revocation_time": issuer.revoked}
    return Response(data=data)


async def issuer_der(ctx: HandlerContext, view: StorageView) -> Response:
    """Return an issuer's certificate in DER."""
    return _raw(DER, (await _issuer(ctx, view)).certificate)


async def issuer_pem(ctx: HandlerContext, view: StorageView) -> Response:
    return _raw(PEM, f"{forms.pem((await _issuer(ctx, view)).certificate)}\n".encode())


async def chain(ctx: HandlerContext, view: StorageView) -> Response:
    """Return the default issuer's CA chain in PEM."""
    return _raw(PEM, f"{_bundle(await _issuer(ctx, view))}\n".encode())


async def crl_der(ctx: HandlerContext, view: StorageView) -> Response:
    """Return an issuer's CRL in DER."""
    return _raw(CRL_DER, await _load_crl(ctx, view))


async def crl_pem(ctx: HandlerContext, view: StorageView) -> Response:
    return _raw(CRL_PEM, f"{await _load_pem_crl(ctx, view)}\n".encode())


async def crl_json(ctx: HandlerContext, view: StorageView) -> Response:
    """Return an issuer's PEM CRL in a JSON response."""
    return Response(data={"crl": f"{await _load_pem_crl(ctx, view)}\n"})


async def delta_der(ctx: HandlerContext, view: StorageView) -> Response:
    """Return an issuer's delta CRL in DER."""
    return _raw(CRL_DER, await _load_crl(ctx, view, delta=True))


async def delta_json_or_der(ctx: HandlerContext, view: StorageView) -> Response:
    """Return an issuer's delta CRL in JSON through Vault's API, and in DER through gRPC."""
    if not ctx.vault_api:
        return await delta_der(ctx, view)
    return Response(data={"crl": f"{await _load_pem_crl(ctx, view, delta=True)}\n"})


async def delta_pem(ctx: HandlerContext, view: StorageView) -> Response:
    return _raw(CRL_PEM, f"{await _load_pem_crl(ctx, view, delta=True)}\n".encode())


async def ca_as_certificate(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Return the default issuer's certificate in the response format of cert/<serial>."""
    _, issuer = await records.resolve_issuer(view, "default")
    return Response(data=_issuer_response(forms.pem(issuer.certificate), issuer))


async def chain_as_certificate(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Return the default issuer's CA chain in the response format of cert/<serial>."""
    _, issuer = await records.resolve_issuer(view, "default")
    return Response(data=_issuer_response(_bundle(issuer), issuer) | {"ca_chain": _bundle(issuer)})


async def crl_as_certificate(ctx: HandlerContext, view: StorageView) -> Response:
    """Return the default issuer's CRL in the response format of cert/<serial>."""
    return Response(data=_certificate_response(await _load_pem_crl(ctx, view), 0))


async def delta_as_certificate(ctx: HandlerContext, view: StorageView) -> Response:
    """Return the default issuer's delta CRL in the response format of cert/<serial>."""
    return Response(data=_certificate_response(await _load_pem_crl(ctx, view, delta=True), 0))


def empty_without_issuer(handler: Handler) -> Handler:
    """Make a raw endpoint return 204 while the mount has no default issuer.

    Clients such as Consul and Terraform rely on this status to distinguish a mount without a CA from a missing mount.
    """

    async def handle(ctx: HandlerContext, view: StorageView) -> Response:
        if not (await records.load_index(view)).issuer:
            return Response(raw=RawBody(content_type=DER, body=b"", status=204))
        return await handler(ctx, view)

    return handle


async def certificate(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a certificate by serial number."""
    record = await _load_certificate(ctx, view)
    parsed = parse_certificate(record.certificate)
    extra = {"authority_key_id": authority_key_id(parsed), "issuer_id": record.issuer_id}
    extra |= ledger.reason_to_response(record.reason)
    return Response(data=_certificate_response(f"{forms.pem(record.certificate)}\n", record.revoked) | extra)


async def certificate_der(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a stored certificate in DER."""
    return _raw(DER, (await _load_certificate(ctx, view)).certificate)


async def certificate_pem(ctx: HandlerContext, view: StorageView) -> Response:
    return _raw(PEM, f"{forms.pem((await _load_certificate(ctx, view)).certificate)}\n".encode())


async def certificates(ctx: HandlerContext, view: StorageView) -> Response:
    """List the serial numbers of the stored certificates."""

    async def serials(after: str) -> AsyncGenerator[str]:
        async for name in (scan_sorted if ctx.sorted_lists else scan)(view, "certs", after.replace(":", "-")):
            yield name.replace("-", ":")

    data = {**ctx.data, "after": ctx.data["after"].replace("-", ":")}  # serial numbers are accepted in both forms
    page = await select_page(msgspec.structs.replace(ctx, data=data), serials, presorted=True)
    if not page.keys:
        raise NotFound("no stored certificates were found in this mount")
    return Response(data={"keys": page.keys}, warnings=page.warnings)


async def detailed_certificates(ctx: HandlerContext, view: StorageView) -> Response:
    """List the stored certificates with their names, validity and revocation times."""
    listed = await certificates(ctx, view)
    assert listed.data is not None
    key_info: dict[str, Any] = {}
    async for serial in paced(listed.data["keys"]):
        record = await records.find(view, f"certs/{serial.replace(':', '-')}", Certificate)
        if record is not None:
            key_info[serial] = _summarize(record)
    return Response(data={"keys": list(key_info), "key_info": key_info}, warnings=listed.warnings)


def _summarize(record: Certificate) -> dict[str, Any]:
    stored = {"issuer_id": record.issuer_id, "revocation_time": record.revoked}
    return _describe(parse_certificate(record.certificate)) | stored


def _describe(parsed: x509.Certificate) -> dict[str, Any]:
    common_names = parsed.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    extensions = [extension.value for extension in parsed.extensions]
    alternatives = [value for value in extensions if isinstance(value, x509.SubjectAlternativeName)]
    return {
        "common_name": str(common_names[0].value) if common_names else "",
        "dns_names": [name for names in alternatives for name in names.get_values_for_type(x509.DNSName)],
        "issuer": parsed.issuer.rfc4514_string(),
        "is_ca": any(isinstance(value, x509.BasicConstraints) and value.ca for value in extensions),
        "not_before": rfc3339(parsed.not_valid_before_utc),
        "not_after": rfc3339(parsed.not_valid_after_utc),
    }


async def _load_certificate(ctx: HandlerContext, view: StorageView) -> Certificate:
    serial = forms.read_serial(ctx.fields["serial"])
    record = None if serial is None else await records.find(view, f"certs/{forms.serial_key(serial)}", Certificate)
    if record is None:
        raise NotFound("no certificate with this serial number exists")
    return record


async def _issuer(ctx: HandlerContext, view: StorageView) -> Issuer:
    return (await issuer_endpoints.issuer_from_path(ctx, view))[1]


async def _load_crl(ctx: HandlerContext, view: StorageView, *, delta: bool = False) -> bytes:
    await issuer_endpoints.issuer_from_path(ctx, view)
    try:
        return await crls.load(ctx, view, delta=delta)
    except InvalidArgument as error:
        raise NotFound(error.message) from None


async def _load_pem_crl(ctx: HandlerContext, view: StorageView, *, delta: bool = False) -> str:
    der = await _load_crl(ctx, view, delta=delta)
    chunks = []
    for start in range(0, len(der), _PEM_CHUNK_BYTES):
        if start:
            await asyncio.sleep(0)
        text = forms.to_base64(der[start : start + _PEM_CHUNK_BYTES])
        chunks.append("\n".join(text[at : at + 64] for at in range(0, len(text), 64)))
    return "\n".join((f"-----BEGIN {_CRL}-----", *chunks, f"-----END {_CRL}-----"))


def _bundle(issuer: Issuer) -> str:
    return "\n".join(forms.pem(der) for der in issuer.chain)


def _raw(content_type: str, body: bytes) -> Response:
    return Response(raw=RawBody(content_type=content_type, body=body))


def _issuer_response(text: str, issuer: Issuer) -> dict[str, Any]:
    key_id = authority_key_id(parse_certificate(issuer.certificate))
    return _certificate_response(text, issuer.revoked) | {"authority_key_id": key_id}


def _certificate_response(text: str, revoked: int) -> dict[str, Any]:
    when = rfc3339(datetime.fromtimestamp(revoked, UTC)) if revoked else ""
    return {"certificate": text, "revocation_time": revoked, "revocation_time_rfc3339": when}
