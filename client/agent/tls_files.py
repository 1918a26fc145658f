"""Detects changes to the CA and the client certificate with which the agent connects to the cluster."""

import contextlib
import dataclasses
import hashlib
from pathlib import Path

from holdfast.client.config import ClientConfig, read_ca_directory
from holdfast.client.transport.channels import credentials
from holdfast.client.transport.http_tls import tls_context
from holdfast.common.file_kinds import is_file


class TlsFiles:
    """Remembers the content of a configuration's files. Create it before they are loaded."""

    def __init__(self, config: ClientConfig) -> None:
        self._digests = _digests(config)

    def reload(self, config: ClientConfig) -> ClientConfig | None:
        """Return the configuration for new connections, or None if no file has changed.

        Raises LocalError once for each change that leaves them unusable, such as a new key without its certificate.
        """
        digests = _digests(config)
        if digests == self._digests:
            return None
        self._digests = digests
        if config.ca_directory is not None:
            config = dataclasses.replace(config, ca_data=read_ca_directory(config.ca_directory))
        credentials(config)
        tls_context(config)
        return config


def _digests(config: ClientConfig) -> list[bytes]:
    paths = [config.ca_file, config.client_cert_file, config.client_key_file]
    if config.ca_directory is not None:
        with contextlib.suppress(OSError):
            paths += sorted(config.ca_directory.rglob("*"))
    return [_digest(Path(path)) for path in paths if path is not None]


def _digest(path: Path) -> bytes:
    try:  # a pipe can be read only once
        return hashlib.sha256(path.read_bytes()).digest() if is_file(path) else b""
    except OSError:
        return b""
