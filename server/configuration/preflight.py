"""Checks, before a node starts, that the files in its configuration are usable.

Otherwise an unreadable key or another node's certificate would fail later, with a less clear error.
"""

import os
import stat
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_private_key
from cryptography.x509.oid import NameOID

from holdfast.common.certificates.x509_loading import has_signed, load_pem_certificates
from holdfast.common.file_copies import FileCopies
from holdfast.common.file_kinds import exists, is_directory
from holdfast.server import plugins
from holdfast.server.audit import settings as audit_settings
from holdfast.server.certificates import peer as peer_certificates
from holdfast.server.config import ConfigError, NodeConfig, TlsFiles, issues_own_certificate, list_tls_files
from holdfast.server.configuration import binary_plugins
from holdfast.server.configuration.private_files import readable_by_all


class TlsCopies(FileCopies):
    """All that `check_certificates` needs from the file system. Creating it blocks."""

    def __init__(self, config: NodeConfig) -> None:
        super().__init__(list_tls_files(config))
        self.exposed_modes: dict[str, int] = {}
        """The mode of each key file that every user can access."""
        for name in (config.api.tls.key_file, config.cluster.tls.key_file):
            with suppress(OSError):  # `check_certificates` reports a key that cannot be read
                if self.read(name) and readable_by_all(Path(name)):
                    self.exposed_modes[name] = stat.S_IMODE(Path(name).stat().st_mode)


def check(config: NodeConfig, *, file: Path, now: datetime) -> None:
    """Check the certificates, the data folder, the plug-ins and the audit devices.

    Raises ConfigError, with a line that names `file` and the field for each check that fails.
    """
    checks: list[tuple[str, Callable[[], object]]] = [
        ("", lambda: check_certificates(config, file=file, now=now)),
        (f"{file}: ", lambda: _check_data_dir(Path(config.data_dir), "data_dir")),
        (f"{file}: ", lambda: peer_certificates.check_secret(config) if config.cluster.secret_file else None),
        (f"{file}: ", lambda: plugins.load(config.plugins)),
        (f"{file}: ", lambda: binary_plugins.check(config)),
        ("", lambda: audit_settings.check(config, file)),
    ]
    problems = []
    for prefix, run in checks:
        try:
            run()
        except ConfigError as error:
            problems.append(f"{prefix}{error}")
    if problems:
        raise ConfigError("\n".join(problems))


def check_certificates(config: NodeConfig, *, file: Path, now: datetime, files: TlsCopies | None = None) -> None:
    """Check the certificates and keys that `config` names, or their copies. Raises ConfigError."""
    files = files or TlsCopies(config)
    for section, tls in (("api", config.api.tls), ("cluster", config.cluster.tls)):
        if issues_own_certificate(config, tls):
            continue
        prefix = f"{file}: {section}.tls"
        certificate = _check_tls(files, tls, prefix, now)
        if section == "cluster":
            _check_signed(files, tls, prefix, certificate)
        common_names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        names = [str(name.value) for name in common_names]
        # Peers identify a node by this name. Clients verify the host name, so the API certificate may differ.
        if section == "cluster" and names != [config.node_id]:
            raise ConfigError(
                f"{prefix}.cert_file: issued to {', '.join(names) or 'nobody'}, but node_id is {config.node_id}; "
                f"issue one with 'holdfastd certs issue DIR {config.node_id}'"
            )


def _check_tls(files: TlsCopies, tls: TlsFiles, prefix: str, now: datetime) -> x509.Certificate:
    certificate = _certificate(files, tls.cert_file, f"{prefix}.cert_file")
    _certificate(files, tls.ca_file, f"{prefix}.ca_file")
    if now >= certificate.not_valid_after_utc:
        raise ConfigError(
            f"{prefix}.cert_file: expired on {certificate.not_valid_after_utc:%Y-%m-%d}; renew it on the host"
            " with the CA key: 'holdfastd certs renew DIR NODE_ID'"
        )
    key_field = f"{prefix}.key_file"
    key_pem = _read(files, tls.key_file, key_field)
    if (mode := files.exposed_modes.get(tls.key_file)) is not None:
        raise ConfigError(
            f"{key_field}: every user on this machine can access the key (mode {mode:04o}); chmod 0600 {tls.key_file}"
        )
    try:
        key = load_pem_private_key(key_pem, password=None)
    except (ValueError, TypeError) as error:
        raise ConfigError(f"{key_field}: not an unencrypted PEM private key") from error
    key_form = (Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    if key.public_key().public_bytes(*key_form) != certificate.public_key().public_bytes(*key_form):
        raise ConfigError(f"{key_field}: does not belong to the certificate in {prefix.rpartition(' ')[2]}.cert_file")
    return certificate


def _check_signed(files: TlsCopies, tls: TlsFiles, prefix: str, certificate: x509.Certificate) -> None:
    """Check that a certificate without intermediates is signed directly by the CA."""
    if len(load_pem_certificates(_read(files, tls.cert_file, f"{prefix}.cert_file"))) > 1:
        return
    authorities = load_pem_certificates(_read(files, tls.ca_file, f"{prefix}.ca_file"))
    if not any(has_signed(authority, certificate) for authority in authorities):
        raise ConfigError(f"{prefix}.cert_file: not signed by the CA in {prefix.rpartition(' ')[2]}.ca_file")


def _certificate(files: TlsCopies, name: str, field: str) -> x509.Certificate:
    """Return the first certificate in a PEM file."""
    try:
        return load_pem_certificates(_read(files, name, field))[0]
    except ValueError as error:
        raise ConfigError(f"{field}: not a PEM certificate") from error


def _read(files: TlsCopies, name: str, field: str) -> bytes:
    try:
        return files.read(name)
    except OSError as error:
        raise ConfigError(f"{field}: {name} cannot be read: {error.strerror or error}") from error


def _check_data_dir(folder: Path, field: str) -> None:
    """Check that the data folder is writable, or can be created."""
    if exists(folder):
        if not is_directory(folder):
            raise ConfigError(f"{field}: {folder} is not a folder")
        if not os.access(folder, os.R_OK | os.W_OK | os.X_OK):
            raise ConfigError(f"{field}: {folder} is not writable by this user")
        return
    parent = next(p for p in folder.parents if exists(p))
    if not os.access(parent, os.W_OK | os.X_OK):
        raise ConfigError(f"{field}: {folder} does not exist and cannot be created in {parent}")
