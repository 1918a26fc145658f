"""Keeps certificates that releases up to 0.6.0 cannot read out of storage, while such nodes may be in the cluster."""

from cryptography import x509

from holdfast.core.plugin import FeatureLevel, StorageView
from holdfast.core.plugin.helpers.crypto.x509_normalization import LIBRARY_ERRORS


async def check_issuer(view: StorageView, der: bytes) -> None:
    """Raise FailedPrecondition if a CA certificate needs a higher feature level."""
    await _check(view, der, "subject", "issuer", "extensions")


async def check_managed(view: StorageView, der: bytes) -> None:
    """Raise FailedPrecondition if a managed certificate needs a higher feature level."""
    await _check(view, der, "subject", "extensions")


async def _check(view: StorageView, der: bytes, *fields: str) -> None:
    try:
        certificate = x509.load_der_x509_certificate(der)
        for field in fields:
            getattr(certificate, field)
    except LIBRARY_ERRORS:
        (await view.feature_level()).require(FeatureLevel.V0_7, "a certificate that is not strict DER")
