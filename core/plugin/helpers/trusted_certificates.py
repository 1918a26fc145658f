"""Reports the expiry of the certificates that a mount is configured to trust."""

from collections.abc import Callable
from datetime import datetime

from holdfast.common.certificates.x509_loading import load_pem_certificates
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, RecordCheck, Subject, check_records


def check_trusted[R](path: str, record_type: type[R], bundle: Callable[[R], str], api_path: str = "") -> RecordCheck:
    """Return a check of the PEM bundle in each record. api_path: needed if it differs from the storage path."""

    def inspect(context: AttentionContext, name: str, record: R) -> list[Item]:
        describe = Subject.listed if name else Subject.singleton
        subject = describe(Kind.TRUSTED_CERTIFICATE, (api_path or path) + name)
        return context.check_expiry(subject, _first_expiry(bundle(record)))

    return check_records(path, record_type, inspect)


def _first_expiry(bundle: str) -> datetime | None:
    """Return the earliest expiry of a certificate that has no successor with the same subject in the bundle."""
    if "-----BEGIN" not in bundle:
        return None
    certificates = sorted(load_pem_certificates(bundle), key=lambda each: each.not_valid_after_utc)
    latest = {certificate.subject: certificate.not_valid_after_utc for certificate in certificates}
    return min(latest.values())
