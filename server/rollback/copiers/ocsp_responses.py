"""Compares the answers of Vault's OCSP responder with the status of certificates in Holdfast."""

from collections import defaultdict

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.x509 import ocsp

from holdfast.common.certificates.x509_loading import build_ocsp_request, load_der_certificate, load_ocsp_response
from holdfast.engines.pki import records
from holdfast.engines.pki.records import Certificate
from holdfast.server.rollback.area import Area, for_each
from holdfast.server.rollback.copiers.published_crls import EXPIRY_MARGIN_S
from holdfast.server.rollback.report import Severity

_KIND = "OCSP responder"
_GOOD = ocsp.OCSPCertStatus.GOOD
_REVOKED = ocsp.OCSPCertStatus.REVOKED


async def compare_ocsp(area: Area) -> None:
    """Ask Vault about certificates of a PKI mount, as a verifier would, and report the answers that differ."""
    if (await records.load_settings(area.view())).crl.ocsp_disabled:
        return
    issuers = {}
    for issuer_id in (await records.load_index(area.view())).issuers:
        _, issuer = await records.resolve_issuer(area.view(), issuer_id)
        if issuer.key_id and "ocsp-signing" in issuer.usage:
            issuers[issuer_id] = issuer.certificate
    selected = await _select_certificates(area)
    differing = defaultdict[ocsp.OCSPCertStatus | None, list[str]](list)

    async def compare(serial: str) -> None:
        certificate = selected[serial]
        status = await _fetch_status(area, certificate.certificate, issuers[certificate.issuer_id])
        if status is not (_REVOKED if certificate.revoked else _GOOD):
            differing[status].append(serial)

    await for_each((serial for serial, item in selected.items() if item.issuer_id in issuers), compare)
    for status, serials in differing.items():
        subject = f"certificates ({len(serials):,}), such as {min(serials)}"
        if status is _GOOD:
            area.confirm(Severity.OPEN, _KIND, "ocsp", f"Vault vouches for revoked {subject}: revoke them there")
        elif status is _REVOKED:
            area.add(Severity.NOTE, _KIND, "ocsp", f"only Vault has revoked {subject}")
        else:
            area.add(
                Severity.NOT_CARRIED, _KIND, "ocsp", f"Vault gives no status for {subject}: verifiers need the CRL"
            )


async def _select_certificates(area: Area) -> dict[str, Certificate]:
    """Return those revoked since the import, and a valid and a revoked one of each issuer, by serial number."""
    horizon = area.run.snapshot.runtime.now().timestamp() + EXPIRY_MARGIN_S
    selected = {}
    sampled = set()
    for serial in await area.records("certs"):
        certificate = await records.find(area.view(), f"certs/{serial}", Certificate)
        if certificate is None or certificate.expires <= horizon:
            continue
        group = certificate.issuer_id, bool(certificate.revoked)
        is_recent = certificate.revoked and certificate.revoked >= int(area.run.imported_at.timestamp())
        if is_recent or group not in sampled:
            selected[serial] = certificate
            sampled.add(group)
    return selected


async def _fetch_status(area: Area, certificate: bytes, issuer: bytes) -> ocsp.OCSPCertStatus | None:
    """Return Vault's status of a certificate, or None if its response has none."""
    try:
        request = build_ocsp_request(load_der_certificate(certificate), load_der_certificate(issuer), hashes.SHA256())
        response = await area.run.vault.query_ocsp(area.path, request.public_bytes(serialization.Encoding.DER))
        return load_ocsp_response(response).certificate_status
    except ValueError:
        return None
