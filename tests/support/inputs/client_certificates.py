"""A private CA that issues client certificates."""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import dsa, ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

DAY = timedelta(days=1)


class CertificateWithKey:
    """A certificate with its key. chain: the certificate and its issuers, up to the root."""

    def __init__(self, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey, above: Sequence[str]) -> None:
        self.certificate, self.key = certificate, key
        self.pem = certificate.public_bytes(Encoding.PEM).decode()
        self.key_pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
        self.chain = (self.pem, *above)


def name(common_name: str, unit: str = "") -> x509.Name:
    said = [(NameOID.COMMON_NAME, common_name), (NameOID.ORGANIZATIONAL_UNIT_NAME, unit)]
    return x509.Name([x509.NameAttribute(oid, text) for oid, text in said if text])


class Authority:
    """A test CA. now: the start of its certificates' validity."""

    def __init__(self, common_name: str = "Example CA", now: datetime | None = None, above: Any = None) -> None:
        self.now = now or datetime.now(UTC)
        self.held = self._sign(name(common_name), above, (x509.BasicConstraints(ca=True, path_length=None),))

    @property
    def pem(self) -> str:
        return self.held.pem

    def issue(
        self,
        common_name: str = "web-1",
        *,
        unit: str = "",
        names: Sequence[x509.GeneralName] = (),
        days: int = 30,
        more: Sequence[x509.ExtensionType] = (),
    ) -> CertificateWithKey:
        """Issue a client certificate."""
        said = [x509.SubjectAlternativeName(names)] if names else []
        return self._sign(name(common_name, unit), self, (*said, *more), days)

    def revoke(self, *revoked: CertificateWithKey, days: int = 7) -> str:
        """Return a CRL in PEM."""
        found = x509.CertificateRevocationListBuilder().issuer_name(self.held.certificate.subject)
        found = found.last_update(self.now - DAY).next_update(self.now + days * DAY)
        for one in revoked:
            serial = one.certificate.serial_number
            found = found.add_revoked_certificate(
                x509.RevokedCertificateBuilder().serial_number(serial).revocation_date(self.now).build()
            )
        return found.sign(self.held.key, hashes.SHA256()).public_bytes(Encoding.PEM).decode()

    def _sign(
        self, subject: x509.Name, above: Any, more: Sequence[x509.ExtensionType], days: int = 3650
    ) -> CertificateWithKey:
        key = ec.generate_private_key(ec.SECP256R1())
        signer = key if above is None else above.held.key
        made = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(subject if above is None else above.held.certificate.subject)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(self.now - DAY)
            .not_valid_after(self.now + days * DAY)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False)
        )
        for extension in more:
            made = made.add_extension(extension, critical=isinstance(extension, x509.BasicConstraints))
        return CertificateWithKey(made.sign(signer, hashes.SHA256()), key, () if above is None else above.held.chain)


def certificate_of(key: rsa.RSAPrivateKey | dsa.DSAPrivateKey) -> str:
    """Return a self-signed certificate in PEM."""
    now, subject = datetime.now(UTC), name("signer")
    made = x509.CertificateBuilder().subject_name(subject).issuer_name(subject).public_key(key.public_key())
    made = made.serial_number(1).not_valid_before(now - DAY).not_valid_after(now + DAY)
    return made.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM).decode()
