"""Handlers for `keys/<name>/csr` and `keys/<name>/set-certificate`."""

from collections.abc import Sequence
from functools import partial
from typing import Any

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from holdfast.common.certificates.x509_loading import load_der_certificate, load_pem_certificates
from holdfast.core.plugin import HandlerContext, Integer, Response, StorageView, Text
from holdfast.core.plugin.fields import NotNull
from holdfast.core.plugin.helpers.crypto import remote_keys
from holdfast.core.plugin.helpers.crypto.hsm import Hsm
from holdfast.core.plugin.helpers.crypto.key_attributes import SIGN
from holdfast.core.plugin.presentation import Format
from holdfast.engines.transit import store
from holdfast.engines.transit.hsm import sign as sign_by_hsm
from holdfast.engines.transit.key_types import Family, KeyType, private_key, public_key
from holdfast.engines.transit.keyring import Key
from holdfast.engines.transit.signatures import PKCS1, SignatureOptions
from holdfast.proto.errors import InvalidArgument

_PEM_BYTES_MAX = 64 * 1024
_CERTIFICATES_MAX = 10

_VERSION = Integer("The key version. Defaults to the latest.", default=0, null_value=NotNull())
CSR = {
    "csr": Text(
        "A CSR in PEM, used as a template for the subject and extensions.",
        bytes_max=_PEM_BYTES_MAX,
        value_format=Format.MULTILINE,
    ),
    "version": _VERSION,
}
CHAIN = {
    "certificate_chain": Text(
        "The certificate chain in PEM, starting with the key's own certificate.",
        bytes_max=_PEM_BYTES_MAX,
        required=True,
        value_format=Format.MULTILINE,
    ),
    "version": _VERSION,
}


async def create_csr(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    """Return a CSR (PKCS #10) signed by a key version."""
    key, number = await _load_signing_version(ctx, view)
    key.check_use(number, SIGN, ctx.now)
    if key.versions[number].hsm:

        async def sign(data: bytes) -> bytes:
            return await sign_by_hsm(hsm, key, number, data, SignatureOptions(algorithm=PKCS1))

        build = partial(_build_csr, key.kind, ctx.data["csr"])
        signed = await remote_keys.signed(build, key.versions[number].public, sign)
    else:
        secret = await store.material(view, key, number)
        if not secret.key or key.derived:
            raise InvalidArgument(
                "this version cannot sign a CSR: the key is derived, or has no private key", field="version"
            )
        signed = await ctx.compute(_sign_csr_with_stored_key, key.kind, ctx.data["csr"], secret.key)
    return Response(data={"name": ctx.fields["name"], "type": key.kind.api_name, "csr": signed.decode()})


async def set_certificate(ctx: HandlerContext, view: StorageView) -> Response:
    """Store the certificate chain of a key version."""
    key, number = await _load_signing_version(ctx, view)
    try:
        chain = load_pem_certificates(ctx.data["certificate_chain"])
    except ValueError:
        raise InvalidArgument("certificate_chain must be certificates in PEM", field="certificate_chain") from None
    if len(chain) > _CERTIFICATES_MAX:
        raise InvalidArgument(
            f"certificate_chain contains more than {_CERTIFICATES_MAX} certificates", field="certificate_chain"
        )
    if chain[0].public_key() != public_key(key.kind, key.versions[number].public):
        raise InvalidArgument("the first certificate does not match this key version", field="certificate_chain")
    ders = tuple(certificate.public_bytes(serialization.Encoding.DER) for certificate in chain)
    versions = {**key.versions, number: msgspec.structs.replace(key.versions[number], chain=ders)}
    await store.save(view, ctx.fields["name"], key, msgspec.structs.replace(key, versions=versions), {})
    data = {"name": ctx.fields["name"], "type": key.kind.api_name, "certificate-chain": chain_pem(ders)}
    return Response(data=data)


def chain_pem(chain: Sequence[bytes]) -> str:
    """Convert DER certificates to a PEM bundle."""
    pems = (load_der_certificate(der).public_bytes(serialization.Encoding.PEM) for der in chain)
    return b"".join(pems).decode().strip()


async def _load_signing_version(ctx: HandlerContext, view: StorageView) -> tuple[Key, int]:
    key = await store.load(view, ctx.fields["name"])
    if not key.kind.signs:
        raise InvalidArgument(f"a key of type {key.type} does not support signing", field="name")
    number = ctx.data["version"] or key.latest
    key.check_readable(number, "version")
    return key, number


def _sign_csr_with_stored_key(kind: KeyType, template: str, secret: bytes) -> bytes:
    return _build_csr(kind, template, private_key(kind, secret))


def _build_csr(kind: KeyType, template: str, key: Any) -> bytes:
    builder = x509.CertificateSigningRequestBuilder()
    names = x509.Name([])
    if template:
        try:
            csr = x509.load_pem_x509_csr(template.encode(errors="replace"))
            names, extensions = csr.subject, list(csr.extensions)
        except ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType:
            raise InvalidArgument("csr must be a certificate signing request in PEM", field="csr") from None
        for extension in extensions:
            builder = builder.add_extension(extension.value, critical=extension.critical)
    hashed = hashes.SHA256() if kind.family in (Family.RSA, Family.ECDSA) else None
    try:
        signed = builder.subject_name(names).sign(
            key, hashed, ecdsa_deterministic=True if kind.family is Family.ECDSA else None
        )
    except TypeError:
        raise InvalidArgument(f"a key of type {kind.name} cannot sign a CSR", field="name") from None
    return signed.public_bytes(serialization.Encoding.PEM)
