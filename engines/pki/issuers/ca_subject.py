"""Chooses the subject of a CA. A CA that is reissued or cross-signed must keep its subject byte for byte.

Otherwise Go's verifier no longer finds the issuer of the certificates that the CA has signed. Vault, Holdfast 0.2 and
Holdfast 0.3 each encode the same attributes differently.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Any

import msgspec
from cryptography import x509

from holdfast.common.certificates.x509_reader import names_of, parse_certificate
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.names import paced
from holdfast.engines.pki import encoding, records
from holdfast.engines.pki.records import Certificate
from holdfast.engines.pki.role import SUBJECT
from holdfast.engines.pki.x509_builder import (
    KEEP_SUBJECT,
    LEGACY_ORDER,
    VAULT_ORDER,
    CertificateTemplate,
    Subject,
    name_of,
    subject_of,
)

SEARCHED_MAX = 1000
"""How many stored certificates are searched for an earlier certificate of an intermediate CA."""


def from_request(data: Mapping[str, Any]) -> Subject:
    """Return the subject that a request's parameters describe."""
    return Subject(
        order=data["subject_order"] or VAULT_ORDER,
        check_lengths=False,
        common_name=data["common_name"],
        serial_number=data["serial_number"],
        user_ids=data["user_ids"],
        **{name: data[name] for name in SUBJECT},
    )


async def preserve(
    view: StorageView, plan: CertificateTemplate, csr: encoding.Csr | None = None, *, order: str
) -> CertificateTemplate:
    """Return the template with the subject encoded as in the CA's earlier certificate or its CSR, if there is one.

    order: the request's subject_order. If set, only the string types are preserved.
    """
    legacy = msgspec.structs.replace(plan.subject, order=LEGACY_ORDER)
    try:
        name, legacy_name = subject_of(plan), name_of(legacy)
    except ValueError:  # signing reports the invalid attribute
        return plan

    def is_same(other: x509.Name) -> bool:
        return other == name if order else Counter(other) == Counter(name)

    issuers = [
        (await records.resolve_issuer(view, issuer_id))[1].certificate
        for issuer_id in (await records.load_index(view)).issuers
    ]
    candidates = [der for der in issuers if plan.public in der] + (await _issued_for(view, plan.public) if csr else [])
    earlier = {names_of(der).subject: der for der in candidates if is_same(_subject(der))}
    if (
        csr
        and is_same(csr.fields.subject)
        and any((item.oid, item.value) == KEEP_SUBJECT for item in csr.fields.attributes)
    ):
        return msgspec.structs.replace(plan, request=csr.der, reencode_request=False)
    if name.public_bytes() in earlier:
        return plan
    if earlier:
        source = next(iter(earlier.values()))
        return msgspec.structs.replace(plan, subject=msgspec.structs.replace(plan.subject, source=source))
    known = [*map(_subject, issuers), *([csr.fields.subject] if csr else ())]
    if not order and legacy_name in known and name not in known:
        return msgspec.structs.replace(plan, subject=legacy)
    return plan


async def _issued_for(view: StorageView, public: bytes) -> list[bytes]:
    """Return the stored certificates that contain a public key."""
    found = []
    async for serial in paced(await view.list("certs", limit=SEARCHED_MAX)):
        record = await records.find(view, f"certs/{serial}", Certificate)
        if record is not None and public in record.certificate:
            found.append(record.certificate)
    return found


def _subject(certificate: bytes) -> x509.Name:
    return parse_certificate(certificate).subject
