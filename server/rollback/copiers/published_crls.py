"""Makes the CRLs that Vault serves list every certificate that Holdfast's CRLs listed.

A stored revocation is not enough: with `auto_rebuild`, Vault publishes it only when the CRL nears its expiry.
"""

from holdfast.common.certificates.x509_loading import load_pem_crl
from holdfast.engines.pki import encoding, records
from holdfast.engines.pki.revocation import revocation_endpoints
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.copiers.objects import read_optional
from holdfast.server.rollback.report import Severity

EXPIRY_MARGIN_S = 5
"""Vault does not revoke a certificate that is about to expire."""


async def publish_revocations(area: Area) -> None:
    """Rebuild the CRLs of a PKI mount if they lack an entry, and check the result."""
    with area.carrying("CRL", "crl"):
        if not await _find_unlisted(area):
            return
        await area.read_vault("crl/rotate")
        for path, serials in (await _find_unlisted(area)).items():
            reason = (
                f"Vault's rebuilt CRL lacks revoked certificates ({len(serials):,}), such as"
                f" {encoding.format_serial(min(serials))}, so clients accept them: check config/crl and the issuer's"
                " usage in Vault, and revoke them there"
            )
            area.confirm(Severity.OPEN, "incomplete CRL", path, reason)


async def _find_unlisted(area: Area) -> dict[str, set[int]]:
    """Return the serial numbers of the unexpired certificates that only Holdfast's CRL lists, by the CRL's path."""
    if (await records.load_settings(area.view())).crl.disabled:
        return {}
    horizon = area.run.snapshot.runtime.now().timestamp() + EXPIRY_MARGIN_S
    unlisted = {}
    for issuer_id in (await records.load_index(area.view())).issuers:
        _, issuer = await records.resolve_issuer(area.view(), issuer_id)
        if not issuer.key_id or "crl-signing" not in issuer.usage:
            continue
        path = f"issuer/{area.run.translate(issuer_id)}/crl"
        revoked = await revocation_endpoints.revoked_serials(area.view(), issuer, valid_at=horizon)
        if revoked and (missing := revoked - await _read_serials(area, path)):
            unlisted[path] = missing
    return unlisted


async def _read_serials(area: Area, path: str) -> set[int]:
    pem = (await read_optional(area, path) or {}).get("crl") or ""
    try:
        return {entry.serial_number for entry in load_pem_crl(pem.encode())}
    except ValueError:  # Vault has no CRL for the issuer
        return set()
