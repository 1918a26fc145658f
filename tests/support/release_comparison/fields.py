"""Flattens a response into fields that can be compared one by one."""

import base64
import contextlib
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_der_private_key, pkcs12

Fields = Mapping[str, tuple[Any, ...]]
"""The values at each dotted path. A list of scalars is one field. `*` replaces a random key or position."""

HAS_PRIVATE_KEY = "has_private_key"

_MESSAGES = {"errors", "warnings", "error.message", "error_description", "Message", "message", "detail"}
"""Text for people, which may be reworded."""

_IDENTIFIER = re.compile(r"[0-9a-f]{8}|([0-9a-f]{2}[:-]){8}|[A-Za-z0-9]{24}")


def flatten(body: Mapping[str, Any]) -> Fields:
    found = defaultdict(list)
    for name, value in body.items():
        for path, leaf in _walk(name, value):
            found[path].append(leaf)
    has_key = any(_is_private_key(path, leaf) for path, leaves in found.items() for leaf in leaves)
    fields = {path: tuple(sorted(leaves, key=repr) if "*" in path else leaves) for path, leaves in found.items()}
    return fields | {HAS_PRIVATE_KEY: (has_key,)}


def _walk(path: str, value: Any) -> Iterator[tuple[str, Any]]:
    if path in _MESSAGES:
        return
    if isinstance(value, dict):
        yield path, {}
        for name, member in value.items():
            yield from _walk(f"{path}.{'*' if _IDENTIFIER.search(name) else name}", member)
    elif isinstance(value, list) and any(isinstance(item, dict) for item in value):
        yield path, [{}] * len(value)
        is_ordered = path.endswith("batch_results")  # other lists may be sorted by random IDs
        for index, item in enumerate(value):
            yield from _walk(f"{path}.{index if is_ordered else '*'}", item)
    else:
        yield path, value
        if isinstance(value, str) and value.startswith("-----BEGIN CERTIFICATE-----"):
            yield from _walk(f"{path}.x509", _describe_certificate(value))


def _describe_certificate(pem: str) -> dict[str, str]:
    """A certificate is random as a whole, but most of its content is not."""
    certificate = x509.load_pem_x509_certificate(pem.encode())
    return {
        "subject": certificate.subject.rfc4514_string(),
        "issuer": certificate.issuer.rfc4514_string(),
        "not_before": str(certificate.not_valid_before_utc),
        "not_after": str(certificate.not_valid_after_utc),
        "algorithm": certificate.signature_algorithm_oid.dotted_string,
        **{extension.oid.dotted_string: repr(extension) for extension in certificate.extensions},
    }


def _is_private_key(path: str, value: Any) -> bool:
    """Recognize PEM, a JSON Web Key, and DER or PKCS #12 in base64."""
    if isinstance(value, list):
        return any(_is_private_key(path, item) for item in value)
    if not (value and isinstance(value, str)):
        return False
    if "PRIVATE KEY-----" in value or path.endswith((".d", "key.k")):
        return True
    if not value.startswith("M"):  # an ASN.1 sequence
        return False
    with contextlib.suppress(ValueError):
        return bool(load_der_private_key(base64.b64decode(value), None, unsafe_skip_rsa_key_validation=True))
    with contextlib.suppress(ValueError):
        return pkcs12.load_pkcs12(base64.b64decode(value), None).key is not None
    return False
