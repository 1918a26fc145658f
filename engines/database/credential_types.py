"""The credential types of roles. The built-in drivers issue only passwords; a binary plugin may support the others."""

from collections.abc import Mapping
from typing import Any

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from holdfast.common.certificates.x509_loading import load_pem_certificate
from holdfast.core.plugin import Integer, Object, Text
from holdfast.core.plugin.presentation import PASSWORD_POLICY, Format
from holdfast.engines.database.records import Config
from holdfast.proto.errors import InvalidArgument

RSA_KEY, CERTIFICATE = "rsa_private_key", "client_certificate"
TYPES = ("password", RSA_KEY, CERTIFICATE)
"""In the order of their numbers in the plugin protocol."""

SUPPORTED_TYPES = "supported_credential_types"
"""The connection detail that a binary plugin adds if it supports more than passwords."""

_PEM_BYTES_MAX = 64 * 1024

_KEY_BITS = {"rsa": (2048, 3072, 4096), "ec": (256, 224, 384, 521), "ed25519": (0,)}
"""The sizes of each key type. The first is the default."""

CREDENTIAL_TYPE = Text(
    "The type of credential. The built-in drivers issue only passwords.",
    choices=TYPES,
    default=None,
)
CREDENTIAL_CONFIG = Object(
    "Options for the generated credentials.",
    pairs=True,
    members={
        "password_policy": Text(
            "The password policy for this role, instead of the connection's.", default=None, refers_to=PASSWORD_POLICY
        ),
        "format": Text("For rsa_private_key: the format of the key, which must be pkcs8."),
        "key_bits": Integer("For rsa_private_key and client_certificate: the size of the key."),
        "key_type": Text("For client_certificate: rsa, ec or ed25519."),
        "signature_bits": Integer("For client_certificate: 256, 384 or 512."),
        "common_name_template": Text("For client_certificate: the template of the common name.", bytes_max=2048),
        "ca_cert": Text(
            "For client_certificate: the issuer's certificate, in PEM.",
            bytes_max=_PEM_BYTES_MAX,
            value_format=Format.MULTILINE,
        ),
        "ca_private_key": Text(
            "For client_certificate: the issuer's private key, in PEM. It is never returned.",
            bytes_max=_PEM_BYTES_MAX,
            secret=True,
        ),
    },
)


def check_issuable(config: Config, credential_type: str) -> None:
    """Raise InvalidArgument unless a connection can issue credentials of this type."""
    supported = config.settings.get(SUPPORTED_TYPES)
    if (credential_type or "password") not in (supported if isinstance(supported, list) else ["password"]):
        raise InvalidArgument(
            f'unsupported credential_type: "{credential_type}": the plug-in {config.plugin_name} cannot issue it',
            field="credential_type",
        )


def key_config(credential_type: str, sent: Mapping[str, Any]) -> dict[str, Any]:
    """Return the `credential_config` to store for a key or certificate, with defaults. Raises InvalidArgument."""
    if credential_type == RSA_KEY:
        key_format = sent.get("format") or "pkcs8"
        if key_format.lower() != "pkcs8":
            raise _invalid("invalid format: use pkcs8")
        return {"format": key_format, "key_bits": _one_of(sent, "key_bits", _KEY_BITS["rsa"])}
    if sent.get("key_type") not in _KEY_BITS:
        raise _invalid("invalid key_type: use rsa, ec or ed25519")
    for name in ("common_name_template", "ca_cert", "ca_private_key"):
        if not sent[name]:
            raise _invalid(f"missing required {name}")
    try:
        certificate = load_pem_certificate(sent["ca_cert"])
        key = load_pem_private_key(sent["ca_private_key"].encode(), None, unsafe_skip_rsa_key_validation=True)
        is_pair = certificate.public_key() == key.public_key()
    except ValueError, TypeError, UnsupportedAlgorithm:
        is_pair = False
    if not is_pair:
        raise _invalid("ca_cert and ca_private_key must be a certificate and its unencrypted key, in PEM")
    config = {name: sent[name] for name in ("key_type", "common_name_template", "ca_cert")}
    if sent["key_type"] != "ed25519":
        config["key_bits"] = _one_of(sent, "key_bits", _KEY_BITS[sent["key_type"]])
    return config | {"signature_bits": _one_of(sent, "signature_bits", (256, 384, 512))}


def _one_of(sent: Mapping[str, Any], name: str, sizes: tuple[int, ...]) -> int:
    size: int = sent.get(name) or sizes[0]
    if size not in sizes:
        raise _invalid(f"invalid {name}: use one of {', '.join(map(str, sorted(sizes)))}")
    return size


def _invalid(problem: str) -> InvalidArgument:
    return InvalidArgument(f"credential_config validation failed: {problem}", field="credential_config")
