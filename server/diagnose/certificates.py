"""Checks that the configured certificates are usable and are not about to expire."""

import ipaddress
import itertools
import os
import stat
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_private_key
from cryptography.x509.oid import NameOID

from holdfast.common.certificates.x509_loading import has_signed, load_pem_certificates
from holdfast.server.certificates.peer import check_secret
from holdfast.server.certificates.reload import EXPIRY_WARNING
from holdfast.server.config import ConfigError, NodeConfig, TlsFiles, issues_own_certificate, parse_address
from holdfast.server.configuration.private_files import in_kubernetes_volume
from holdfast.server.diagnose.finding import Context, Finding, failed, passed, warned

_RENEW = (
    "renew the certificate on the host with the CA key (holdfastd certs renew), install it, and send the node SIGHUP"
)


def check_certificates(context: Context) -> Iterator[Finding]:
    """Check the API and peer certificates. Shared files are checked twice, because the requirements differ."""
    config = context.config
    for section, tls in (("api", config.api.tls), ("cluster", config.cluster.tls)):
        if section == "cluster" and config.cluster.secret_file:
            yield check_cluster_secret(config)
            continue
        if issues_own_certificate(config, tls):
            continue
        certificate = _load(tls.cert_file)
        if isinstance(certificate, str):
            yield failed(
                f"certificate.{section}", certificate, f"correct {section}.tls.cert_file, or issue a certificate"
            )
            continue
        yield check_key(section, tls, certificate)
        if section == "cluster" or tls.ca_file != tls.cert_file:  # otherwise the configuration names no CA
            yield check_chain(section, tls)
        yield check_validity(section, certificate, context.now_s())
        if section == "cluster":
            yield check_name(certificate, config.node_id)
        else:
            yield check_coverage(certificate, config.api.advertise)


def check_cluster_secret(config: NodeConfig) -> Finding:
    """Check the secret from which the node issues its own peer certificate."""
    try:
        check_secret(config)
    except ConfigError as error:
        return failed("certificate.cluster", str(error), "correct cluster.secret_file")
    return passed("certificate.cluster", f"the node issues and renews it, using {config.cluster.secret_file}")


def check_key(section: str, tls: TlsFiles, certificate: x509.Certificate) -> Finding:
    """Check that the private key is readable, is protected from other users and matches the certificate."""
    check, path = f"certificate.{section}.key", Path(tls.key_file)
    try:
        key = load_pem_private_key(path.read_bytes(), password=None)
        status = path.stat()
    except OSError as error:
        return failed(check, f"{path} cannot be read: {error.strerror}", f"correct {section}.tls.key_file")
    except ValueError, TypeError:
        return failed(check, f"{path} is not an unencrypted PEM private key", "issue the certificate again")
    form = (Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    if key.public_key().public_bytes(*form) != certificate.public_key().public_bytes(*form):
        return failed(check, f"{path} is not the key of {tls.cert_file}", "configure a matching certificate and key")
    if in_kubernetes_volume(path):
        return passed(check, f"{path} matches the certificate, and is in a volume that only this pod sees")
    mode, remedy = stat.S_IMODE(status.st_mode), f"make the node's user the file's owner, then chmod 0600 {path}"
    if mode & 0o077 == 0o040 and status.st_uid != os.geteuid() and status.st_gid == os.getegid():
        return passed(check, f"{path} matches the certificate, and only its owner and this user's group can read it")
    if mode & 0o007:
        return failed(check, f"every user on this machine can access {path} (mode {mode:04o})", remedy)
    if mode & 0o070:
        return warned(check, f"the group can access {path} (mode {mode:04o})", remedy)
    return passed(check, f"{path} matches the certificate, and only its owner can access it")


def check_chain(section: str, tls: TlsFiles) -> Finding:
    """Check that the certificate chains to the CA through the intermediates in its file."""
    check = f"certificate.{section}.chain"
    try:
        chain = load_pem_certificates(Path(tls.cert_file).read_bytes())
        authorities = load_pem_certificates(Path(tls.ca_file).read_bytes())
    except OSError as error:
        return failed(check, f"{error.filename} cannot be read: {error.strerror}", f"correct {section}.tls.ca_file")
    except ValueError:
        return failed(check, f"{tls.ca_file} holds no PEM certificate", f"correct {section}.tls.ca_file")
    for issued, issuer in itertools.pairwise(chain):
        if not has_signed(issuer, issued):
            return failed(
                check,
                f"the chain in {tls.cert_file} is broken",
                "order the chain so that each certificate is followed by its issuer",
            )
    if not any(has_signed(authority, chain[-1]) for authority in authorities):
        return failed(
            check, f"{tls.cert_file} was not issued by the CA in {tls.ca_file}", "issue the certificate with this CA"
        )
    return passed(check, f"issued by the CA in {tls.ca_file}")


def check_validity(section: str, certificate: x509.Certificate, now_s: float) -> Finding:
    """Check that the certificate is valid now and does not expire soon."""
    check, now = f"certificate.{section}.validity", datetime.fromtimestamp(now_s, UTC)
    begin, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if now < begin:
        return failed(
            check,
            f"not valid before {begin:%Y-%m-%d %H:%M} UTC",
            "correct this host's clock, or reissue the certificate",
        )
    if now >= end:
        return failed(check, f"expired on {end:%Y-%m-%d}", _RENEW)
    if end - now < EXPIRY_WARNING:
        return warned(check, f"expires on {end:%Y-%m-%d}, in {(end - now).days} days", _RENEW)
    return passed(check, f"valid until {end:%Y-%m-%d}")


def check_name(certificate: x509.Certificate, node_id: str) -> Finding:
    """Check that the common name, by which peers identify the node, equals the node id."""
    names = [str(name.value) for name in certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
    if names != [node_id]:
        detail = f"issued to {', '.join(names) or 'nobody'}, but node_id is {node_id}"
        return failed("certificate.cluster.name", detail, f"issue one: holdfastd certs issue DIR {node_id}")
    return passed("certificate.cluster.name", f"issued to {node_id}")


def check_coverage(certificate: x509.Certificate, advertise: str) -> Finding:
    """Check that the subject alternative names include the advertised host."""
    check, host = "certificate.api.names", parse_address(advertise).host
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return failed(
            check, "the certificate has no subject alternative names, which clients require", "reissue the certificate"
        )
    dns = names.get_values_for_type(x509.DNSName)
    try:
        covered = ipaddress.ip_address(host) in names.get_values_for_type(x509.IPAddress)
        option = f"--ip {host}"
    except ValueError:
        covered = any(_matches(host.lower(), name.lower()) for name in dns)
        option = f"--dns {host}"
    if not covered:
        return failed(
            check,
            f"the certificate does not include {host}, which clients connect to",
            f"reissue the certificate with {option} (holdfastd certs renew), and send the node SIGHUP",
        )
    return passed(check, f"the certificate includes {host}")


def _matches(host: str, name: str) -> bool:
    """Match a host against a DNS name. A wildcard matches exactly one label (RFC 6125, 6.4.3)."""
    return host == name or (name.startswith("*.") and host.partition(".")[2] == name[2:])


def _load(name: str) -> x509.Certificate | str:
    """Return the first certificate in a file, or an error message."""
    try:
        return load_pem_certificates(Path(name).read_bytes())[0]
    except OSError as error:
        return f"{name} cannot be read: {error.strerror}"
    except ValueError:
        return f"{name} is not a PEM certificate"
