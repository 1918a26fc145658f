"""The result of `pkiCert`: a newly issued certificate, or a valid one from the template's destination."""

import base64
import ipaddress
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from holdfast.common.gotemplate.values import Method, Struct

_PEM = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----([A-Za-z0-9+/=\s]+)-----END \1-----")
_IS_CA = re.compile(rb"\x06\x03\x55\x1d\x13(?:\x01\x01.)?\x04.\x30.\x01\x01[^\x00]", re.DOTALL)
"""The DER encoding of a basicConstraints extension with CA:TRUE."""


class IncompleteCertificate(Exception):
    """A template needs a part of a certificate, such as its key, that the destination did not contain."""

    def __init__(self, certificate: Mapping[str, Any]) -> None:
        super().__init__()
        self.certificate = certificate


@dataclass(frozen=True)
class StoredCertificate:
    """A certificate from a destination file. value: as templates see it. The validity period is in Unix time."""

    value: Struct = field(repr=False)
    not_before_s: float
    not_after_s: float


class _Bundle(Struct):
    """The parts of a certificate as PEM blocks, each ending with a line break.

    stored: the parts come from a destination file, so an empty part exists but is unknown.
    """

    def __init__(self, certificate: str, key: str, authorities: Sequence[str], *, stored: bool) -> None:
        chain = list(dict.fromkeys(authorities))
        hidden = {"Data": Method(lambda: self), "Pem": Method(lambda: certificate + self.member("Key").rstrip("\n"))}
        super().__init__({"Cert": certificate, "Key": key, "CA": chain[0] if chain else "", "CAChain": chain}, hidden)
        self._stored = stored

    def member(self, name: str) -> Any:
        if self._stored and name in self and not self[name]:
            raise IncompleteCertificate(self)
        return super().member(name)


def issued_certificate(data: Mapping[str, Any]) -> Struct:
    """Convert the response of a PKI engine to the result of `pkiCert`."""

    def first_block(source: str, label: str) -> str:
        return next((pem for kind, pem, _ in _blocks(source) if kind.endswith(label)), source)

    authorities = [data.get("issuing_ca"), *(data.get("ca_chain") or ())]
    return _Bundle(
        first_block(data["certificate"], "CERTIFICATE"),
        first_block(data.get("private_key", ""), "PRIVATE KEY"),
        [first_block(authority, "CERTIFICATE") for authority in authorities if authority],
        stored=False,
    )


def stored_certificate(content: str, parameters: Mapping[str, str]) -> StoredCertificate | None:
    """Return the single end-entity certificate in a file's content, if it has all names that `parameters` request."""
    try:
        blocks = _blocks(content)
        keys = {pem for label, pem, _ in blocks if label.endswith("PRIVATE KEY")}
        certificates = {pem: der for label, pem, der in blocks if label == "CERTIFICATE"}
        authorities = [pem for pem, der in certificates.items() if _IS_CA.search(der)]
        (leaf,) = certificates.keys() - set(authorities)
        if len(keys) > 1 or not _has_names(certificates[leaf], parameters):
            return None
        not_before_s, not_after_s = _validity(certificates[leaf])
    except ValueError, IndexError:
        return None
    return StoredCertificate(_Bundle(leaf, "".join(keys), authorities, stored=True), not_before_s, not_after_s)


def _blocks(content: str) -> list[tuple[str, str, bytes]]:
    """Return the label, the canonical text and the DER bytes of each PEM block, which may be indented."""
    blocks = []
    for label, body in _PEM.findall(content):
        encoded = "".join(body.split())
        lines = re.sub(r"(.{1,64})", "\\1\n", encoded)
        blocks.append((label, f"-----BEGIN {label}-----\n{lines}-----END {label}-----\n", base64.b64decode(encoded)))
    return blocks


def _has_names(der: bytes, parameters: Mapping[str, str]) -> bool:
    """Return whether each requested name occurs in a certificate as a whole DER value."""

    def split(name: str) -> list[str]:
        return [part.strip() for part in parameters.get(name, "").split(",") if part.strip()]

    names = [name.encode() for name in (parameters.get("common_name", ""), *split("alt_names"), *split("uri_sans"))]
    names += [ipaddress.ip_address(address).packed for address in split("ip_sans")]
    return all(bytes([len(name)]) + name in der for name in names if name)


def _validity(der: bytes) -> list[float]:
    """Return a certificate's notBefore and notAfter. Raises ValueError or IndexError."""
    signed = _elements(_elements(der)[0])[0]
    validity = _elements(signed)[4 if signed[0] == 0xA0 else 3]  # 0xA0: the optional version
    times = [time.decode() for time in _elements(validity)]
    full = [time if len(time) == 15 else ("19" if time >= "50" else "20") + time for time in times]
    return [datetime.strptime(time, "%Y%m%d%H%M%SZ").replace(tzinfo=UTC).timestamp() for time in full]


def _elements(der: bytes) -> list[bytes]:
    """Return the contents of consecutive DER elements."""
    contents, position = [], 0
    while position < len(der):
        length, position = der[position + 1], position + 2
        if length & 0x80:
            end = position + (length & 0x7F)
            length, position = int.from_bytes(der[position:end]), end
        contents.append(der[position : position + length])
        position += length
    return contents
