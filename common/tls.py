"""TLS that verifies certificates and offers ciphers the same way on every Python, and the reason when it fails."""

import importlib
import os
import ssl
import sysconfig
from pathlib import Path
from typing import Any

from holdfast.common.network.errors import failed_step

VERIFY_FLAGS = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
"""Python 3.13 added two flags to its defaults. We follow Go, and therefore Vault: any configured certificate is a trust
anchor, even an intermediate CA (PARTIAL_CHAIN), and a CA need not have every extension that RFC 5280 prescribes (no
STRICT, which rejects a CA from a plain `openssl req -x509`)."""

_CIPHERS = "DEFAULT:!PSK:!SRP:@SECLEVEL=2"
"""OpenSSL's suites for TLS 1.2. Python's own list lacks some that older directories and databases need."""

_SYSTEM_POLICY = 2
"""The value of PY_SSL_DEFAULT_CIPHERS in a Python that takes its suites from the system's openssl.cnf."""


def create_context(protocol: int) -> ssl.SSLContext:
    """Return a context without certificates. protocol: ssl.PROTOCOL_TLS_CLIENT or ssl.PROTOCOL_TLS_SERVER."""
    return apply_defaults(ssl.SSLContext(protocol))


def apply_defaults(context: ssl.SSLContext) -> ssl.SSLContext:
    """Give a context our cipher suites, and a client's our verification flags too. Return it."""
    if context.protocol != ssl.PROTOCOL_TLS_SERVER:
        context.verify_flags = VERIFY_FLAGS
    if ciphers := _select_ciphers():
        context.set_ciphers(ciphers)
    return context


def configure_botocore() -> None:
    """Give our cipher suites to botocore's later clients, which take no context. Raises ImportError."""
    if ciphers := _select_ciphers():
        vars(importlib.import_module("botocore.httpsession"))["DEFAULT_CIPHERS"] = ciphers


def _select_ciphers() -> str:
    """Return "" if the system's policy applies, which an administrator may have restricted."""
    return "" if sysconfig.get_config_var("PY_SSL_DEFAULT_CIPHERS") == _SYSTEM_POLICY else _CIPHERS


def client_context(*, cafile: str | Path | None = None, cadata: str | None = None) -> ssl.SSLContext:
    """Return a context that verifies the chain and the host name against the given CAs, or else the system's.

    Raises OSError (including ssl.SSLError) or ValueError if the CAs cannot be loaded."""
    if cadata:  # Python accepts only ASCII, also in a bundle's comments. Empty data would select the system's CAs.
        cadata = cadata.encode("ascii", "ignore").decode() or " "
    return apply_defaults(ssl.create_default_context(cafile=cafile, cadata=cadata))  # noqa: TID251


def load_client_certificate(context: ssl.SSLContext, certificate: str, key: str) -> None:
    """Add a PEM client certificate and its unencrypted key to a context, without writing the key to disk.

    Raises OSError (including ssl.SSLError)."""
    import ctypes  # most commands need no client certificate

    descriptor = ctypes.CDLL(None, use_errno=True).memfd_create(b"key", 1)  # MFD_CLOEXEC; some Pythons lack os's
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), "cannot create an in-memory file")
    with open(descriptor, "w") as file:
        file.write(f"{key}\n{certificate}")
        file.flush()
        context.load_cert_chain(f"/proc/self/fd/{descriptor}", password="")  # without a password, OpenSSL would prompt


def requests_session(*, adds_system_cas: bool = False) -> Any:
    """Return a `requests.Session` with our verification flags and cipher suites, for an SDK that uses requests."""
    requests = importlib.import_module("requests")
    context = create_context(ssl.PROTOCOL_TLS_CLIENT)  # requests loads its own CAs
    is_restricted = os.environ.get("REQUESTS_CA_BUNDLE") or os.environ.get("CURL_CA_BUNDLE")
    if adds_system_cas and not is_restricted:
        context.load_default_certs()
    context.hostname_checks_common_name = False  # as in the context that urllib3 would create

    class Adapter(requests.adapters.HTTPAdapter):  # type: ignore[misc, name-defined]
        def init_poolmanager(self, *args: Any, **kwargs: Any) -> None:
            super().init_poolmanager(*args, ssl_context=context, **kwargs)

        def proxy_manager_for(self, *args: Any, **kwargs: Any) -> Any:
            return super().proxy_manager_for(*args, ssl_context=context, **kwargs)

    session = requests.Session()
    session.mount("https://", Adapter())
    return session


def tls_reason(error: BaseException) -> str:
    """Return OpenSSL's reason if a TLS failure caused the error, else "". It quotes nothing sent or received."""
    pending, seen = [error], set()
    while pending:
        current = pending.pop()
        if id(current) in seen:
            continue
        seen.add(id(current))
        if isinstance(current, ssl.SSLError):
            if message := getattr(current, "verify_message", None):
                return str(message).rstrip(".")
            if code := getattr(current, "reason", None):
                return str(code).lower().replace("_", " ")
        if type(current).__name__ == "CertificateError":  # from urllib3, which checks the name itself for botocore
            return "host name mismatch"
        # Libraries wrap the original error in different ways; `inner_exception` is Azure's.
        causes = (current.__cause__, current.__context__, getattr(current, "inner_exception", None), *current.args)
        pending += [cause for cause in causes if isinstance(cause, BaseException)]
    return ""


def describe_failure(error: BaseException) -> str:
    """Name a connection failure for an error message: the TLS reason, the failed step, or the error's class."""
    reason = tls_reason(error)
    return f"TLS: {reason}" if reason else failed_step(error) or type(error).__name__
