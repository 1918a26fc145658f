"""The TLS context for the client's connections that do not use gRPC."""

import contextlib
import ssl
from pathlib import Path

from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import LocalError
from holdfast.common.default_roots import default_roots
from holdfast.common.text_files import decode_text
from holdfast.common.tls import client_context


def tls_context(config: ClientConfig, *, verify: bool = True) -> ssl.SSLContext:
    """Load the CA and the client certificate of a configuration. Raises LocalError."""
    try:
        data = config.ca_data
        if config.ca_file is not None:
            data = decode_text(Path(config.ca_file).read_bytes(), config.ca_file, LocalError)
        context = client_context(cadata=data or " ") if data or config.ca_file else default_context()
        if config.client_cert_file is not None:
            context.load_cert_chain(config.client_cert_file, config.client_key_file)
    except (OSError, ValueError) as problem:
        raise LocalError(
            f"the TLS files for the nodes cannot be used: {getattr(problem, 'strerror', None) or 'invalid PEM'}.",
            field="tls",
        ) from None
    if not verify:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def default_context() -> ssl.SSLContext:
    """Return a context that trusts the system's CAs and those of `default_roots`."""
    context = client_context()
    loaded = set(context.get_ca_certs(binary_form=True))
    for certificate in default_roots():
        with contextlib.suppress(OSError, ValueError):  # one damaged certificate must not disable the others
            if (encoded := ssl.PEM_cert_to_DER_cert(certificate)) not in loaded:  # loading is slow
                context.load_verify_locations(cadata=encoded)
    return context
