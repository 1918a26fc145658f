"""The `azure` section of node.yaml, and the mapping from host names to vaults. Pure."""

import re

import msgspec

from holdfast.proto.errors import InvalidArgument

_HOST = re.compile(r"(?P<name>[A-Za-z0-9_.-]+|\[[0-9A-Fa-f:.]+\])(?P<port>:[0-9]{1,5})?")


class AzureConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The `azure` section of node.yaml.

    secrets, keys, certificates: the mounts. approle, jwt: the auth methods for logins.
    domain: each host name under it is a separate vault, served by the namespace of that name. Other host names use the
        root namespace.
    """

    secrets: str = "secret"
    keys: str = "transit"
    certificates: str = "pki"
    approle: str = "approle"
    jwt: str = "jwt"
    domain: str = ""


class VaultHost(msgspec.Struct, frozen=True):
    """The vault that a request addresses.

    url: the vault's URL, as its clients know it.
    resource: the audience of tokens. It is the parent domain of the vault's host, because clients accept no other.
    """

    url: str
    resource: str
    namespace: str = ""


def resolve_host(host: str, places: AzureConfig) -> VaultHost:
    """Return the vault for a Host header. places: the `azure` section of node.yaml. Raises InvalidArgument."""
    match = _HOST.fullmatch(host)
    if match is None:
        raise InvalidArgument("the Host header is not a valid host name", field="Host")
    name, port = match["name"], match["port"] or ""
    domain = places.domain.lower().strip(".")
    lower = name.lower().removesuffix(".")  # a fully qualified name may end with a dot
    if domain and lower.endswith(f".{domain}"):
        labels = lower.removesuffix(f".{domain}").split(".")
        return VaultHost(f"https://{host}", f"https://{domain}{port}", "/".join(reversed(labels)))
    above = name.partition(".")[2]
    return VaultHost(f"https://{host}", f"https://{above or name}{port}")
