"""Matches names against X.509 name constraints as Vault does, for issuance and for logins."""

from typing import Any
from urllib.parse import urlsplit

from cryptography import x509

NAME_TYPES = (x509.DNSName, x509.IPAddress, x509.RFC822Name, x509.UniformResourceIdentifier)


def extension_of(source: x509.Certificate | x509.CertificateSigningRequest, kind: type[x509.ExtensionType]) -> Any:
    """Return the value of an extension, or None if the certificate or CSR does not have it."""
    try:
        return source.extensions.get_extension_for_class(kind).value
    except x509.ExtensionNotFound:
        return None


def is_allowed(name: x509.GeneralName, constraints: x509.NameConstraints) -> bool:
    """Return whether constraints allow a name. Only the types in NAME_TYPES are checked."""
    if not isinstance(name, NAME_TYPES):
        return True
    permitted, excluded = (
        [subtree.value for subtree in subtrees or () if type(subtree) is type(name)]
        for subtrees in (constraints.permitted_subtrees, constraints.excluded_subtrees)
    )
    if any(_is_within(name, subtree) or _wildcard_covers(name, subtree) for subtree in excluded):
        return False
    return not permitted or any(_is_within(name, subtree) for subtree in permitted)


def _is_within(name: x509.GeneralName, subtree: Any) -> bool:
    if isinstance(name, x509.IPAddress):
        return name.value in subtree
    text = name.value.lower()
    if isinstance(name, x509.RFC822Name) and "@" in subtree:  # the local part is case-sensitive
        return bool(text == subtree.lower() and name.value.rpartition("@")[0] == subtree.rpartition("@")[0])
    subtree = subtree.lower()
    host = uri_host(text) if isinstance(name, x509.UniformResourceIdentifier) else text.rpartition("@")[2]
    host = host.removesuffix(".")
    if not subtree or subtree.startswith("."):
        return bool(host.endswith(subtree))
    # As in Vault (Go), a domain includes its subdomains for every type of name.
    return bool(host == subtree or host.endswith(f".{subtree}"))


def _wildcard_covers(name: x509.GeneralName, subtree: Any) -> bool:
    """Return whether a name such as *.example.com is valid for a subtree such as admin.example.com."""
    return (
        isinstance(name, x509.DNSName)
        and name.value.lower() == f"*.{subtree.lower().partition('.')[2]}"
        and (not subtree.startswith("."))
    )


def uri_host(uri: str) -> str:
    """Return the host of a URI, or "" if it has none."""
    try:
        return urlsplit(uri).hostname or ""
    except ValueError:
        return ""
