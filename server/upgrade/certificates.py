"""Applies this release's rule for renewals to the managed certificates of a cluster."""

from collections.abc import Mapping

from cryptography import x509

from holdfast.engines.pki.managed.derived_policy import find_imported_names


def review_certificates(candidates: Mapping[str, Mapping[str, str]]) -> dict[str, list[str]]:
    """Return the names that a renewal would drop, by path.

    candidates: the `certificate`, `issuer` and last `csr` of each certificate whose policy has no alternative names.
    """
    missing = {}
    for path, candidate in candidates.items():
        certificate = x509.load_pem_x509_certificate(candidate["certificate"].encode())
        request = x509.load_pem_x509_csr(candidate["csr"].encode()) if candidate["csr"] else None
        if names := find_imported_names(certificate, request, candidate["issuer"]):
            missing[path] = [name for values in names.values() for name in values]
    return missing
