"""Cryptographic operations with a managed certificate's key, without exporting the key.

The certificate's key usage determines the allowed operations. Responses have the same format as in the transit engine.
"""

import base64
from collections.abc import Mapping

from cryptography import x509

from holdfast.common.certificates.x509_reader import parse_certificate
from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.helpers.crypto import jose
from holdfast.core.plugin.helpers.crypto.hsm import Hsm, label_of
from holdfast.core.plugin.helpers.crypto.key_attributes import (
    DECRYPT,
    ENCRYPT,
    OPERATIONS,
    SIGN,
    UNWRAP,
    VERIFY,
    WRAP,
    Attributes,
    unix_s,
)
from holdfast.core.plugin.helpers.soft_delete import Rules, rules
from holdfast.core.plugin.helpers.version_ids import id_of
from holdfast.engines.pki import encoding as forms
from holdfast.engines.pki import keys
from holdfast.engines.pki.effects import authorize_key_use
from holdfast.engines.pki.managed import store
from holdfast.engines.pki.managed.hsm_keys import kind_of
from holdfast.engines.pki.managed.model import ManagedCertificate, Version
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

_USAGES: Mapping[str, tuple[str, ...]] = {
    "digital_signature": (SIGN, VERIFY),
    "content_commitment": (SIGN, VERIFY),
    "key_cert_sign": (SIGN, VERIFY),
    "crl_sign": (SIGN, VERIFY),
    "key_encipherment": (WRAP, UNWRAP),
    "data_encipherment": (ENCRYPT, DECRYPT),
}


async def read(ctx: HandlerContext, view: StorageView) -> Response:
    """Return the public key and the attributes of a version's key."""
    managed = await store.load(ctx, view)
    if not managed.latest:
        raise NotFound("the certificate has no version yet: merge its signed certificate first", details=store.PENDING)
    number, version = await store.load_version(view, managed, ctx.fields["version"])
    return Response(data=_key_to_response(ctx.fields["name"], managed, number, version, await rules(view)))


async def list_key_versions(ctx: HandlerContext, view: StorageView) -> Response:
    """List the keys of a certificate's versions, oldest first."""
    managed, retention = await store.load(ctx, view), await rules(view)
    page = store.scan_versions(view, managed, ctx.data["after"], ctx.data["limit"])
    info = {
        str(number): _key_to_response(ctx.fields["name"], managed, number, version, retention)
        async for number, version in page
    }
    return Response(data={"keys": list(info), "key_info": info})


async def use(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    """Perform one of `OPERATIONS` with a version's key."""
    operation, data = ctx.fields["operation"], ctx.data
    if operation not in OPERATIONS:
        raise InvalidArgument(f"operation must be one of {', '.join(OPERATIONS)}", field="operation")
    managed = await store.load(ctx, view)
    await authorize_key_use(ctx, managed.role)
    number, version = await store.load_version(view, managed, data["version"])
    certificate = parse_certificate(version.certificate)
    _attributes(version).check(operation, ctx.now)
    if version.is_adopted and operation in (SIGN, ENCRYPT, WRAP):
        raise FailedPrecondition(
            "this version was adopted after a restore, so it only decrypts and verifies: create a new version"
        )
    if operation not in _operations(certificate):
        raise FailedPrecondition(f"the certificate's key usage does not allow the operation {operation}")
    jose.check_algorithm(kind_of(version), operation, data["algorithm"])
    body = {"id": id_of(managed.id, number), "version": number}
    public, arguments = keys.public_der(certificate.public_key()), (data["value"], data["algorithm"])
    if operation == VERIFY:
        return Response(data=body | {"valid": jose.verify(public, data["value"], data["signature"], arguments[1])})
    if operation in (ENCRYPT, WRAP):
        result = jose.encrypt(public, *arguments)
        if version.hsm:
            await hsm.check_decryption(label_of(managed.id), version.hsm, kind_of(version), data["algorithm"], result)
    elif version.hsm:
        result = await hsm.use(
            label_of(managed.id), version.hsm, kind_of(version), operation, arguments[1], arguments[0]
        )
    else:
        private = await store.key_of(view, managed, number)
        result = await ctx.compute(jose.sign if operation == SIGN else jose.decrypt, private, *arguments)
    return Response(data=body | {"value": base64.b64encode(result).decode()})


def _key_to_response(
    name: str, managed: ManagedCertificate, number: int, version: Version, held: Rules
) -> dict[str, object]:
    certificate = parse_certificate(version.certificate)
    public = certificate.public_key()
    return {
        "name": name,
        "id": id_of(managed.id, number),
        "version": number,
        "latest_version": managed.latest,
        "type": kind_of(version),
        "key_bits": keys.type_and_bits(public)[1],
        "public_key": forms.pem(keys.public_der(public), "PUBLIC KEY"),
        "created": unix_s(version.created),
        "updated": unix_s(version.updated or version.created),
        "enabled": version.enabled,
        "not_before": unix_s(version.not_before),
        "expires": unix_s(version.not_after),
        "operations": _operations(certificate),
        "tags": version.tags,
        "exportable": version.exportable,
        "hsm": bool(version.hsm),
        "managed": True,
        **held.to_response(),
    }


def _attributes(version: Version) -> Attributes:
    """Return the attributes that determine whether and when the key may be used."""
    return Attributes(enabled=version.enabled, not_before=version.not_before, expires=version.not_after)


def _operations(certificate: x509.Certificate) -> list[str]:
    """Return the operations that the certificate's key usage and key type allow."""
    try:
        usage = certificate.extensions.get_extension_for_class(x509.KeyUsage).value
        allowed = {
            operation for flag, operations in _USAGES.items() if getattr(usage, flag) for operation in operations
        }
    except x509.ExtensionNotFound:
        allowed = set(OPERATIONS)
    if keys.type_and_bits(certificate.public_key())[0] != "rsa":
        allowed &= {SIGN, VERIFY}
    return [operation for operation in OPERATIONS if operation in allowed]
