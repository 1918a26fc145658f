"""The CAs that a gRPC channel or a client trusts when none is configured: gRPC's bundle and the system's."""

import os
import re
import sys
from importlib.util import find_spec
from pathlib import Path

from holdfast.common.file_kinds import is_file

GRPC_ROOTS_VARIABLE = "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH"

_SYSTEM_FILES = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
)
"""Where distributions keep their CAs. A Python that brings its own OpenSSL looks elsewhere."""


def find_certificates(text: str) -> list[str]:
    """Return the PEM certificates in a text."""
    return re.findall(r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----", text)


def default_roots() -> list[str]:
    """Return PEM certificates. A file in gRPC's own variable restricts the trust to its CAs."""
    if configured := _read(os.environ.get(GRPC_ROOTS_VARIABLE, "")):
        return configured
    package = find_spec("grpc")  # `holdfast-vault` does not import it
    assert package is not None
    bundled = _read(str(Path(package.origin or "").parent / "_cython/_credentials/roots.pem"))
    return list(dict.fromkeys([*bundled, *_system_roots()]))


def _system_roots() -> list[str]:
    import ssl  # slow to import, and not needed with a configured CA

    openssl = ssl.get_default_verify_paths()
    file = os.environ.get("SSL_CERT_FILE")
    directories = os.environ.get("SSL_CERT_DIR") or openssl.openssl_capath
    paths = [file] if file else [openssl.openssl_cafile, *(_SYSTEM_FILES if os.name == "posix" else ())]
    for directory in filter(None, directories.split(os.pathsep)):
        _, _, names = next(os.walk(directory), ("", [], []))
        paths += [str(Path(directory, name)) for name in sorted(names)]
    roots = [certificate for path in paths for certificate in _read(path)]
    if sys.platform == "win32":
        store = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        store.load_default_certs()
        roots += map(ssl.DER_cert_to_PEM_cert, store.get_ca_certs(binary_form=True))
    return roots


def _read(path: str) -> list[str]:
    try:
        return find_certificates(Path(path).read_text(errors="replace")) if is_file(Path(path)) else []
    except OSError:
        return []
