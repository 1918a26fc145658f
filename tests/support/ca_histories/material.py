"""CAs and certificates that another tool has issued."""

from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cached_property

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

DAY_S = 86_400


def name_of(common_name: str) -> x509.Name:
    return x509.Name.from_rfc4514_string(f"CN={common_name}")


@dataclass(eq=False)
class Party:
    """A subject and its key. now: the Unix time at which it signs."""

    subject: x509.Name
    now: float
    key: ec.EllipticCurvePrivateKey = field(default_factory=lambda: ec.generate_private_key(ec.SECP256R1()))

    @cached_property
    def key_id(self) -> bytes:
        return x509.SubjectKeyIdentifier.from_public_key(self.key.public_key()).digest

    @cached_property
    def key_pem(self) -> str:
        return self.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()

    @cached_property
    def root(self) -> Signed:
        return self.sign(self)

    @property
    def bundle(self) -> str:
        return self.root.pem + self.key_pem

    def child(self, common_name: str) -> Party:
        return Party(name_of(common_name), self.now)

    def issue(self, serial: int = 0, days: float = 100) -> Signed:
        return self.sign(self.child("client"), serial, days, is_ca=False)

    def sign(
        self,
        holder: Party,
        serial: int = 0,
        days: float = 1000,
        *,
        key_id: bytes = b"",
        is_ca: bool = True,
        domain: str = "",
    ) -> Signed:
        """Return a certificate that expires in some days, which may be negative. domain: a name constraint."""
        key_id = key_id or holder.key_id
        builder = x509.CertificateBuilder(
            issuer_name=self.subject,
            subject_name=holder.subject,
            public_key=holder.key.public_key(),
            serial_number=serial or x509.random_serial_number(),
            not_valid_before=datetime.fromtimestamp(self.now - 10 * DAY_S, UTC),
            not_valid_after=datetime.fromtimestamp(self.now + days * DAY_S, UTC),
        )
        for extension, critical in (
            (x509.BasicConstraints(is_ca, None), True),
            (x509.KeyUsage(True, False, False, False, False, is_ca, is_ca, False, False), True),
            (x509.SubjectKeyIdentifier(key_id), False),
            (x509.AuthorityKeyIdentifier(key_id if holder is self else self.key_id, None, None), False),
        ):
            builder = builder.add_extension(extension, critical)
        if domain:
            builder = builder.add_extension(x509.NameConstraints([x509.DNSName(domain)], None), critical=True)
        return Signed(builder.sign(self.key, hashes.SHA256()), self, holder if is_ca else None)


@dataclass(eq=False)
class Signed:
    """A certificate. ca: the CA that it certifies, unless it is a leaf."""

    certificate: x509.Certificate
    signer: Party
    ca: Party | None = None

    @cached_property
    def pem(self) -> str:
        return self.certificate.public_bytes(Encoding.PEM).decode()

    @property
    def serial(self) -> str:
        return self.certificate.serial_number.to_bytes(20).lstrip(b"\0").hex(":")

    @property
    def key_id(self) -> bytes:
        return self.certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest

    def is_valid(self, now: float) -> bool:
        return self.certificate.not_valid_after_utc.timestamp() > now

    def __repr__(self) -> str:
        holder = self.certificate.subject.rfc4514_string() + (f"/{self.ca.key_id.hex()[:4]}" if self.ca else "")
        return f"<{holder} #{self.serial[:5]} by {self.signer.key_id.hex()[:4]}>"
