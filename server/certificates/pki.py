"""Creates the cluster CA and node certificates as files, without contacting a node.

Peers identify a node by the common name of its certificate (its node id), regardless of its address. Clients verify the
subject alternative names. Certificates follow RFC 5280 as enforced by OpenSSL's strict mode.
"""

import ipaddress
import re
import stat
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from holdfast.common.certificates.original_names import encode_with_names
from holdfast.common.certificates.x509_loading import load_der_certificate, load_pem_certificate
from holdfast.common.certificates.x509_reader import names_of
from holdfast.common.file_kinds import exists
from holdfast.common.files import create_file, save_file
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument

CA_DAYS = 3650
"""Validity of the cluster CA."""

NODE_DAYS = 397
"""Default validity of a node's certificate."""

BACKDATE = timedelta(hours=1)
"""How far a certificate is backdated, so that a peer whose clock is behind accepts it."""

_NAME_LENGTH_MAX = 64  # ub-common-name, RFC 5280 appendix A.1
_NODE_ID = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
_DNS_NAME = re.compile(r"(\*\.)?[A-Za-z0-9_]([A-Za-z0-9_-]{0,62})(\.[A-Za-z0-9_]([A-Za-z0-9_-]{0,62}))*")


@dataclass(frozen=True)
class IssuedFiles:
    """Where a certificate and its private key were written."""

    cert_file: Path
    key_file: Path


def create_ca(directory: Path, name: str, *, now: datetime | None = None) -> IssuedFiles:
    """Create the cluster CA as `ca.crt` and `ca.key` in `directory`, which is created with mode 0700 if missing.

    The common name is "<name> CA", at most 64 characters. `now` overrides the wall clock. Raises InvalidArgument,
    FailedPrecondition, or AlreadyExists: a CA is never overwritten, because every node certificate depends on it.
    """
    common_name = f"{name} CA"
    if not name.strip() or not name.isprintable() or len(common_name) > _NAME_LENGTH_MAX:
        raise InvalidArgument(f"A CA's name is 1 to {_NAME_LENGTH_MAX - 3} printable characters.", field="name")
    files = _files(directory, "ca")
    start = _now(now)
    key = new_key()
    builder = ca_builder(common_name, key, start, start + timedelta(days=CA_DAYS))
    return _write(files, builder.sign(key, hashes.SHA256()), key)


def ca_builder(
    common_name: str, key: ec.EllipticCurvePrivateKey, start: datetime, end: datetime, *, serial_number: int = 0
) -> x509.CertificateBuilder:
    """Return the unsigned certificate of a cluster CA. The serial number is random by default."""
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
    return (
        _builder(subject, subject, key.public_key(), start, end, serial_number)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(signs_certificates=True), critical=True)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key()),
            critical=False,
        )
    )


def issue_node(
    directory: Path,
    node_id: str,
    dns_names: Sequence[str] = (),
    ip_addresses: Sequence[str] = (),
    days: int = NODE_DAYS,
    *,
    now: datetime | None = None,
) -> IssuedFiles:
    """Issue a node certificate with the CA in `directory`, and write `<node_id>.crt` and `<node_id>.key` there.

    node_id: a DNS label (lower-case letters, digits, hyphens; at most 63 characters), other than "ca".
    dns_names, ip_addresses: the hosts that clients connect to. The node id is always included.
    days: the validity, at least 1; capped at the CA's expiry.

    Raises AlreadyExists if the node's files exist, InvalidArgument, or FailedPrecondition if there is no usable CA.
    """
    _check_node(node_id, days)
    _alternative_names(node_id, dns_names, ip_addresses)
    files = _files(directory, node_id)
    authority = _load_ca(directory)
    key = new_key()
    certificate = authority.sign_node(
        key.public_key(), node_id, dns_names=dns_names, ip_addresses=ip_addresses, days=days, now=_now(now)
    )
    return _write(files, certificate, key)


def renew_node(
    directory: Path,
    node_id: str,
    days: int = NODE_DAYS,
    *,
    dns_names: Sequence[str] = (),
    ip_addresses: Sequence[str] = (),
    now: datetime | None = None,
) -> IssuedFiles:
    """Reissue `<node_id>.crt` for the same key and names. The certificate and key files match at every moment.

    dns_names, ip_addresses: hosts to add.

    Raises FailedPrecondition if there is no certificate to renew or no usable CA, and InvalidArgument like
    `issue_node`.
    """
    _check_node(node_id, days)
    cert_file = directory / f"{node_id}.crt"
    try:
        old = load_pem_certificate(cert_file.read_bytes())
        names = old.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except OSError, ValueError, x509.ExtensionNotFound:
        raise FailedPrecondition(
            f"{cert_file} is not a node certificate; put the node's certificate there to renew it."
        ) from None
    common_names = [attribute.value for attribute in old.subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
    public_key = old.public_key()
    if common_names != [node_id] or not isinstance(public_key, ec.EllipticCurvePublicKey):
        raise FailedPrecondition(f"{cert_file} is not a certificate that `certs issue` created for {node_id}.")
    renewed = _load_ca(directory).sign_node(
        public_key,
        node_id,
        dns_names=[*names.get_values_for_type(x509.DNSName), *dns_names],
        ip_addresses=[*map(str, names.get_values_for_type(x509.IPAddress)), *ip_addresses],
        days=days,
        now=_now(now),
    )
    save_file(cert_file, renewed.public_bytes(serialization.Encoding.PEM), mode=0o644)
    return IssuedFiles(cert_file, directory / f"{node_id}.key")


def describe_expiry(cert_file: Path) -> str:
    """Return when a node's certificate expires, and whether the CA in the same directory limits that."""
    end = load_pem_certificate(cert_file.read_bytes()).not_valid_after_utc
    if end < _load_ca(cert_file.parent).certificate.not_valid_after_utc:
        return f"The certificate expires on {end:%Y-%m-%d}."
    return f"The certificate expires with its CA on {end:%Y-%m-%d}. Before then, see docs/operations/replace-ca.md"


def new_key() -> ec.EllipticCurvePrivateKey:
    """Generate a P-256 private key."""
    return ec.generate_private_key(ec.SECP256R1())


def _check_node(node_id: str, days: int) -> None:
    if not _NODE_ID.fullmatch(node_id) or node_id == "ca":
        raise InvalidArgument(
            'A node id is lower-case letters, digits and inner hyphens, at most 63 characters, and not "ca".',
            field="node_id",
        )
    if days < 1:
        raise InvalidArgument("A certificate is valid for at least 1 day.", field="days")


@dataclass(frozen=True)
class Authority:
    """A CA's certificate and its private key. The repr shows neither."""

    certificate: x509.Certificate = field(repr=False)
    key: ec.EllipticCurvePrivateKey = field(repr=False)

    @classmethod
    def load(cls, certificate_pem: bytes, key_pem: bytes, where: str) -> Authority:
        """Load a certificate and its unencrypted key. Raises FailedPrecondition, naming `where`, if invalid."""
        try:
            certificate = load_pem_certificate(certificate_pem)
            key = serialization.load_pem_private_key(key_pem, password=None)
        except ValueError, TypeError, UnsupportedAlgorithm:
            raise FailedPrecondition(f"ca.crt or ca.key {where} is not an unencrypted PEM file.") from None
        if not isinstance(key, ec.EllipticCurvePrivateKey) or key.public_key() != certificate.public_key():
            raise FailedPrecondition(f"ca.key {where} is not the key of ca.crt.")
        return cls(certificate, key)

    @property
    def is_ca(self) -> bool:
        """Whether the certificate's basic constraints mark it as a CA."""
        try:
            return self.certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
        except x509.ExtensionNotFound:
            return False

    def sign_node(
        self,
        public_key: ec.EllipticCurvePublicKey,
        node_id: str,
        *,
        dns_names: Sequence[str],
        ip_addresses: Sequence[str],
        days: int,
        now: datetime,
    ) -> x509.Certificate:
        """Sign a node certificate; see `issue_node`. Raises InvalidArgument, or FailedPrecondition if the CA has
        expired.
        """
        _check_node(node_id, days)
        names = _alternative_names(node_id, dns_names, ip_addresses)
        ca_certificate = self.certificate
        start = now.replace(microsecond=0)
        end = min(start + timedelta(days=days), ca_certificate.not_valid_after_utc)
        if end <= start:
            raise FailedPrecondition(
                f"The cluster's CA expired on {ca_certificate.not_valid_after_utc:%Y-%m-%d}. Create a new CA."
            )
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, node_id)])
        usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        ca_key_id = ca_certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
        builder = (
            _builder(subject, ca_certificate.subject, public_key, start, end)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_key_usage(signs_certificates=False), critical=True)
            .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(ca_key_id), critical=False)
        )
        issuer = names_of(ca_certificate.public_bytes(serialization.Encoding.DER)).subject
        return load_der_certificate(encode_with_names(builder.sign(self.key, hashes.SHA256()), self.key, issuer=issuer))


def _now(now: datetime | None) -> datetime:
    return (now or datetime.now(UTC)).replace(microsecond=0)


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    public_key: ec.EllipticCurvePublicKey,
    start: datetime,
    end: datetime,
    serial_number: int = 0,
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(public_key)
        .serial_number(serial_number or x509.random_serial_number())
        .not_valid_before(start - BACKDATE)
        .not_valid_after(end)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public_key), critical=False)
    )


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _alternative_names(node_id: str, dns_names: Sequence[str], ip_addresses: Sequence[str]) -> list[x509.GeneralName]:
    names: list[x509.GeneralName] = []
    for name in [node_id, *dns_names]:
        if not _DNS_NAME.fullmatch(name) or len(name) > 253:
            raise InvalidArgument(f"{name!r} is not a DNS name.", field="dns_names")
        names.append(x509.DNSName(name))
    for address in ip_addresses:
        try:
            names.append(x509.IPAddress(ipaddress.ip_address(address)))
        except ValueError:
            raise InvalidArgument(f"{address!r} is not an IP address.", field="ip_addresses") from None
    return list(dict.fromkeys(names))  # keeps the order, drops repeats


def _load_ca(directory: Path) -> Authority:
    try:
        certificate, key = (directory / "ca.crt").read_bytes(), (directory / "ca.key").read_bytes()
    except OSError as error:
        raise FailedPrecondition(
            f"{error.filename}: {error.strerror}. Create the CA first, or name the folder that holds ca.crt and ca.key."
        ) from None
    return Authority.load(certificate, key, f"in {directory}")


def _files(directory: Path, stem: str) -> IssuedFiles:
    """Return the certificate and key paths, after checking that the folder is private and neither file exists."""
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        mode = directory.stat().st_mode
    except OSError as error:
        raise FailedPrecondition(f"The folder {directory} cannot be used: {error.strerror}.") from None
    if mode & (stat.S_IWGRP | stat.S_IWOTH):
        raise FailedPrecondition(f"Other users can write in {directory}. Run `chmod 0700 {directory}` first.")
    files = IssuedFiles(directory / f"{stem}.crt", directory / f"{stem}.key")
    for path in (files.cert_file, files.key_file):
        if exists(path):
            raise AlreadyExists(f"{path} exists and is not overwritten. Move the certificate and its key away first.")
    return files


def _write(files: IssuedFiles, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> IssuedFiles:
    pem = serialization.Encoding.PEM
    key_pem = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    write_new(files.key_file, key_pem, mode=0o600)
    try:
        write_new(files.cert_file, certificate.public_bytes(pem), mode=0o644)
    except BaseException:
        files.key_file.unlink()  # a key without its certificate would block the next attempt
        raise
    return files


def write_new(path: Path, content: bytes, *, mode: int) -> None:
    """Create a file atomically and durably, with its final mode. Never overwrites an existing file."""
    try:
        create_file(path, content, mode=mode)
    except FileExistsError:
        raise AlreadyExists(
            f"{path} exists and is not overwritten. Move the certificate and its key away first."
        ) from None
    except OSError as error:
        raise FailedPrecondition(f"{path} cannot be written: {error.strerror}.") from None
