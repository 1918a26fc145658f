"""A certificate's key as a key of its own: it signs and decrypts here, and nobody sees it.

What it may do is what its certificate says; answers have the form of the transit engine's for its keys.
"""

from __future__ import annotations

import base64
from collections.abc import Mapping

from cryptography import x509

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
from holdfast.engines.pki import forms, keys
from holdfast.engines.pki.managed import store
from holdfast.engines.pki.managed.handlers import number_of
from holdfast.engines.pki.managed.hsm_keys import kind_of
from holdfast.engines.pki.managed.model import Managed, Version
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_USAGES: Mapping[str, tuple[str, ...]] = {
    "digital_signature": (SIGN, VERIFY),
    "content_commitment": (SIGN, VERIFY),
    "key_cert_sign": (SIGN, VERIFY),
    "crl_sign": (SIGN, VERIFY),
    "key_encipherment": (WRAP, UNWRAP),
    "data_encipherment": (ENCRYPT, DECRYPT),
}


async def read(ctx: HandlerContext, view: StorageView) -> Response:
    """What may be known of the key of a version."""
    managed = await store.load(ctx, view)
    number = number_of(managed, ctx.fields["version"])
    return Response(data=_shown(ctx.fields["name"], managed, number, await rules(view)))


async def listed(ctx: HandlerContext, view: StorageView) -> Response:
    """The keys of the versions, oldest first."""
    managed, held = await store.load(ctx, view), await rules(view)
    numbers = [number for number in sorted(managed.versions) if number > ctx.data["after"]][: ctx.data["limit"]]
    info = {str(number): _shown(ctx.fields["name"], managed, number, held) for number in numbers}
    return Response(data={"keys": list(info), "key_info": info})


async def use(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    """Do one of `OPERATIONS` with the key of a version."""
    operation, data = ctx.fields["operation"], ctx.data
    if operation not in OPERATIONS:
        raise InvalidArgument(f"operation must be one of {', '.join(OPERATIONS)}", field="operation")
    managed = await store.load(ctx, view)
    number = number_of(managed, data["version"])
    version = managed.versions[number]
    certificate = x509.load_der_x509_certificate(version.certificate)
    _attributes(version).check(operation, ctx.now)
    if operation not in _operations(certificate):
        raise FailedPrecondition(f"the certificate's key usage does not allow the operation {operation}")
    jose.check_algorithm(kind_of(version), operation, data["algorithm"])
    found = {"id": id_of(managed.id, number), "version": number}
    public, given = keys.public_der(certificate.public_key()), (data["value"], data["algorithm"])
    if operation == VERIFY:
        return Response(data=found | {"valid": jose.verify(public, data["value"], data["signature"], given[1])})
    if operation in (ENCRYPT, WRAP):
        done = jose.encrypt(public, *given)
    elif version.hsm:
        done = await hsm.use(label_of(managed.id), version.hsm, kind_of(version), operation, given[1], given[0])
    else:
        private = await store.key_of(view, managed, number)
        done = await ctx.compute(jose.sign if operation == SIGN else jose.decrypt, private, *given)
    return Response(data=found | {"value": base64.b64encode(done).decode()})


def _shown(name: str, managed: Managed, number: int, held: Rules) -> dict[str, object]:
    version = managed.versions[number]
    certificate = x509.load_der_x509_certificate(version.certificate)
    public = certificate.public_key()
    return {
        "name": name,
        "id": id_of(managed.id, number),
        "version": number,
        "latest_version": managed.latest,
        "type": kind_of(version),
        "key_bits": keys.kind_of(public)[1],
        "public_key": forms.pem(keys.public_der(public), "PUBLIC KEY"),
        "created": unix_s(version.created),
        "updated": unix_s(version.updated or version.created),
        "enabled": version.enabled,
        "not_before": unix_s(version.begins),
        "expires": unix_s(version.ends),
        "operations": _operations(certificate),
        "tags": version.tags,
        "exportable": managed.policy.exportable and version.exportable,
        "hsm": bool(version.hsm),
        "managed": True,
        **held.shown(),
    }


def _attributes(version: Version) -> Attributes:
    """Whether and when the key may be used."""
    return Attributes(enabled=version.enabled, not_before=version.begins, expires=version.ends)


def _operations(certificate: x509.Certificate) -> list[str]:
    """What the key may be used for."""
    try:
        usage = certificate.extensions.get_extension_for_class(x509.KeyUsage).value
        allowed = {one for flag, able in _USAGES.items() if getattr(usage, flag) for one in able}
    except x509.ExtensionNotFound:
        allowed = set(OPERATIONS)
    if keys.kind_of(certificate.public_key())[0] != "rsa":
        allowed &= {SIGN, VERIFY}
    return [one for one in OPERATIONS if one in allowed]
