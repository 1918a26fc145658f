"""Generates the credential of a dynamic user: a password, an RSA key or a client certificate."""

import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID

from holdfast.common.certificates.original_names import encode_with_names
from holdfast.common.certificates.x509_loading import load_pem_certificate
from holdfast.common.certificates.x509_reader import names_of
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.helpers.credentials import usernames
from holdfast.engines.database.credential_types import CERTIFICATE, RSA_KEY
from holdfast.engines.database.passwords import new_password
from holdfast.engines.database.records import Config, Role, for_role
from holdfast.proto.errors import FailedPrecondition

_CURVES = {224: ec.SECP224R1(), 256: ec.SECP256R1(), 384: ec.SECP384R1(), 521: ec.SECP521R1()}
_HASHES: Mapping[int, Any] = {256: hashes.SHA256(), 384: hashes.SHA384(), 512: hashes.SHA512()}
_BACKDATING = timedelta(seconds=30)
_COMMON_NAME_CHARS_MAX = 64


@dataclass(frozen=True, repr=False)
class Credential:
    """A new credential."""

    data: Mapping[str, str]
    """What the client receives. The database receives one of the other fields."""
    password: str = ""
    public_key: str = ""
    common_name: str = ""


async def generate(ctx: HandlerContext, config: Config, role: Role, names: usernames.TemplateData) -> Credential:
    """Generate a credential of a role's type. A certificate is added by `certify`, once its expiration is known."""
    options = role.key_config
    if role.credential_type == RSA_KEY:
        key = await ctx.generate(new_key, "rsa", options["key_bits"])
        return Credential({RSA_KEY: key}, public_key=public_key(key))
    if role.credential_type == CERTIFICATE:
        name = usernames.generate(options["common_name_template"], names, length_max=_COMMON_NAME_CHARS_MAX)
        if not role.ca_private_key:
            raise FailedPrecondition("the role has no ca_private_key: write its credential_config again")
        key_type = options["key_type"]
        key = await ctx.generate(new_key, key_type, options.get("key_bits", 0), key_type == "ed25519")
        return Credential({"private_key": key, "private_key_type": key_type}, common_name=name)
    password = await new_password(ctx, for_role(config, role))
    return Credential({"password": password}, password=password)


def new_key(key_type: str, bits: int, is_pkcs8: bool = True) -> str:  # noqa: FBT001
    """Generate a private key in PEM."""
    key: Any
    if key_type == "rsa":
        key = rsa.generate_private_key(65537, bits)
    else:
        key = ec.generate_private_key(_CURVES[bits]) if key_type == "ec" else ed25519.Ed25519PrivateKey.generate()
    key_format = PrivateFormat.PKCS8 if is_pkcs8 else PrivateFormat.TraditionalOpenSSL
    return str(key.private_bytes(Encoding.PEM, key_format, NoEncryption()), "ascii")


def public_key(private_key: str) -> str:
    """Return the public half of a key, in PEM."""
    return str(_load(private_key).public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo), "ascii")


def certify(role: Role, credential: Credential, now: datetime, expires: datetime) -> str:
    """Return a client certificate from a role's CA, in PEM."""
    issuer, signer = load_pem_certificate(role.key_config["ca_cert"]), _load(role.ca_private_key)
    builder = x509.CertificateBuilder(
        issuer_name=issuer.subject,
        subject_name=x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, credential.common_name)]),
        public_key=_load(credential.data["private_key"]).public_key(),
        serial_number=x509.random_serial_number(),
    )
    builder = builder.not_valid_before(now - _BACKDATING).not_valid_after(expires)
    builder = builder.add_extension(x509.KeyUsage(*[True] + [False] * 8), critical=True)  # digital signatures only
    builder = builder.add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH]), critical=False)
    for extension in issuer.extensions:
        if isinstance(extension.value, x509.SubjectKeyIdentifier):
            authority = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(extension.value)
            builder = builder.add_extension(authority, critical=False)
    digest = None if isinstance(signer, ed25519.Ed25519PrivateKey) else _HASHES[role.key_config["signature_bits"]]
    issuer_name = names_of(issuer.public_bytes(Encoding.DER)).subject
    return ssl.DER_cert_to_PEM_cert(encode_with_names(builder.sign(signer, digest), signer, issuer=issuer_name)).strip()


def _load(key: str) -> Any:
    return load_pem_private_key(key.encode(), None, unsafe_skip_rsa_key_validation=True)
