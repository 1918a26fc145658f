"""Automatic peer certificates: a node derives the cluster CA from the cluster secret and issues its own certificate.

Every node with the same secret derives the same CA certificate, byte for byte, so no node has to be reachable or
unsealed for another to obtain or renew a certificate. The CA key exists only in memory.
"""

import secrets
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

import structlog
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from holdfast.common.clock import is_ahead
from holdfast.common.file_kinds import exists
from holdfast.common.files import save_file
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.certificates import pki
from holdfast.server.config import GENERATED_SECRET, ConfigError, NodeConfig
from holdfast.server.configuration.private_files import readable_by_all

SECRET_LENGTH_MIN = 32
"""The minimum length of a cluster secret. A peer certificate lets anyone test guesses offline."""

VALID_DAYS = 90
"""The validity of an automatic certificate."""

RENEW_AFTER = timedelta(days=30)
"""The age at which a node renews its certificate."""

CHECK_INTERVAL_S = 2.0
"""The time between checks for renewal. After its clock is corrected, a node cannot connect until the next one."""

_CA_VALIDITY = (datetime(2020, 1, 1, tzinfo=UTC), datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC))  # RFC 5280: no expiry
_P256_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551

log = structlog.stdlib.get_logger(__name__)


def derive_authority(secret: bytes) -> pki.Authority:
    """Derive the cluster CA from a secret. The result must never change: other nodes and clusters depend on it."""
    seed = HKDF(hashes.SHA256(), length=48, salt=None, info=b"holdfast cluster CA v1").derive(secret)
    key = ec.derive_private_key(int.from_bytes(seed) % (_P256_ORDER - 1) + 1, ec.SECP256R1())  # FIPS 186-5, A.2.1
    key_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key()).digest
    builder = pki.ca_builder(f"Holdfast cluster {key_id[:8].hex()} CA", key, *_CA_VALIDITY, serial_number=1)
    return pki.Authority(builder.sign(key, hashes.SHA256(), ecdsa_deterministic=True), key)


def is_generated(config: NodeConfig) -> bool:
    """Return whether the node generates its cluster secret, because the configuration provides none."""
    return config.cluster.secret_file == str(Path(config.data_dir) / GENERATED_SECRET)


def check_secret(config: NodeConfig) -> None:
    """Check the cluster secret file, unless the node has yet to generate the file. Raises ConfigError."""
    path = Path(config.cluster.secret_file)
    if not is_generated(config) or exists(path):
        read_secrets(path)


def read_secrets(path: Path) -> list[bytes]:
    """Return the secrets in a file, one per line. Raises ConfigError."""
    try:
        lines = [line.strip() for line in path.read_bytes().splitlines() if line.strip()]
        exposed = readable_by_all(path)
    except OSError as error:
        raise ConfigError(f"cluster.secret_file: {path} cannot be read: {error.strerror or error}") from error
    if exposed:
        raise ConfigError(f"cluster.secret_file: every user on this machine can access the secret; chmod 0600 {path}")
    if not lines or min(map(len, lines)) < SECRET_LENGTH_MIN:
        raise ConfigError(
            f"cluster.secret_file: each line of {path} must be a random secret of at least {SECRET_LENGTH_MIN}"
            " characters; generate a secret with `openssl rand -base64 32`"
        )
    return lines


class PeerCertificate:
    """Writes and renews the files of `cluster.tls`. The first secret signs, and all secrets are trusted.

    The constructor issues a certificate, so the caller must hold the data folder's lock. It raises ConfigError.
    """

    def __init__(self, config: NodeConfig, *, now: Callable[[], datetime]) -> None:
        self._config = config
        self._now = now
        secret_file = Path(config.cluster.secret_file)
        try:
            if is_generated(config) and not exists(secret_file):
                pki.write_new(secret_file, f"{secrets.token_urlsafe(32)}\n".encode(), mode=0o600)
            authorities = [derive_authority(secret) for secret in read_secrets(secret_file)]
            self._authority = authorities[0]
            bundle = b"".join(authority.certificate.public_bytes(Encoding.PEM) for authority in authorities)
            save_file(Path(config.cluster.tls.ca_file), bundle, mode=0o600)
            self._issued = self._issue()
        except FailedPrecondition as error:
            raise ConfigError(f"data_dir: {error.message}") from error

    def _issue(self) -> datetime:
        """Write a new key and its certificate as one file, so that the two always match. Return the time of issue."""
        now, key = self._now(), pki.new_key()
        certificate = self._authority.sign_node(
            key.public_key(), self._config.node_id, dns_names=(), ip_addresses=(), days=VALID_DAYS, now=now
        )
        key_pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        content = certificate.public_bytes(Encoding.PEM) + key_pem
        save_file(Path(self._config.cluster.tls.cert_file), content, mode=0o600)
        return now

    async def step(self, on_renewed: Callable[[], None]) -> float:
        """Renew the certificate if it is due, or is not yet valid because the clock was set back."""
        now = self._now()
        skew_s = pki.BACKDATE.total_seconds() / 2
        if now - self._issued >= RENEW_AFTER or is_ahead(self._issued.timestamp(), now.timestamp(), skew_s=skew_s):
            issued = self._issue()
            on_renewed()
            self._issued = issued
            log.info("peer_certificate_renewed", valid_days=VALID_DAYS)
        return CHECK_INTERVAL_S
