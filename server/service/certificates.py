"""When the certificates that a node has loaded are valid. Open connections outlive that, so no probe would notice."""

import math
from collections.abc import Sequence
from typing import NamedTuple

from cryptography import x509

from holdfast.common.certificates.x509_loading import has_signed, load_pem_certificates
from holdfast.common.file_copies import FileCopies
from holdfast.server.config import NodeConfig, client_listeners
from holdfast.server.service.checks import Check, FailedCheck


class _Validity(NamedTuple):
    """Unix times."""

    start_s: float
    chain_end_s: float
    """The certificate's end, or an issuer's if that is earlier."""

    def includes(self, now_s: float) -> bool:
        return self.start_s <= now_s < self.chain_end_s


_UNLIMITED = _Validity(-math.inf, math.inf)


class CertificateValidity:
    """Parses the files once, so create it whenever the ports load them."""

    def __init__(self, config: NodeConfig, files: FileCopies) -> None:
        self._peer = _read_validity(files, config.cluster.tls.cert_file, config.cluster.tls.ca_file)
        api_ca_file = config.api.tls.ca_file
        self._listeners = [
            _UNLIMITED if listener.tls_disable else _read_validity(files, listener.tls_cert_file, api_ca_file)
            for listener in client_listeners(config).values()
            if not listener.socket_path
        ]

    def failures(self, now_s: float) -> list[FailedCheck]:
        """Return the kinds of certificate that a new connection may reject."""
        kinds = {Check.PEER_CERTIFICATE: [self._peer], Check.API_CERTIFICATE: self._listeners}
        return [FailedCheck(check) for check, ports in kinds.items() if not all(port.includes(now_s) for port in ports)]


def _read_validity(files: FileCopies, cert_file: str, ca_file: str) -> _Validity:
    try:
        leaf, *issuers = load_pem_certificates(files.read(cert_file))
        issuers += load_pem_certificates(files.read(ca_file))
    except OSError, ValueError:
        return _UNLIMITED  # the port rejects such a file, with a message that names the field
    return _Validity(
        start_s=leaf.not_valid_before_utc.timestamp(),
        chain_end_s=_find_chain_end_s(leaf, issuers),
    )


def _find_chain_end_s(certificate: x509.Certificate, candidates: Sequence[x509.Certificate]) -> float:
    """Return the end of the chain that lasts longest. A bundle may hold both a renewed CA and its predecessor."""
    issuers = [candidate for candidate in candidates if has_signed(candidate, certificate)]
    others = [candidate for candidate in candidates if candidate not in issuers]
    issuers_end_s = max((_find_chain_end_s(issuer, others) for issuer in issuers), default=math.inf)
    return min(certificate.not_valid_after_utc.timestamp(), issuers_end_s)
