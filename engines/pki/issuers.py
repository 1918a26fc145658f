"""The issuers and keys of a mount: brought, named, arranged and taken away."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.serialization import Encoding

from holdfast.core.plugin import Boolean, Field, HandlerContext, Response, StorageView, Text, Texts
from holdfast.engines.pki import forms, keys, records
from holdfast.engines.pki.records import ISSUERS_MAX, USAGES, Index, Issuer, Key, Known, Urls
from holdfast.engines.pki.signing import URLS
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

NAME = Text(
    "A name that can be used instead of the id.",
    pattern=r"[\w.-]*",
    rule="letters, digits, dots, dashes and underscores",
)
PLACES: Mapping[str, Field] = {name: Texts(f"The URLs of the {name.replace('_', ' ')}.") for name in URLS}
BUNDLE: Mapping[str, Field] = {
    "pem_bundle": Text(
        "Certificates and private keys, in PEM.", bytes_max=forms.PEM_BYTES_MAX, required=True, secret=True
    ),
}
KEY: Mapping[str, Field] = {**BUNDLE, "key_name": NAME}
SIGNED: Mapping[str, Field] = {
    "certificate": Text(
        "The signed certificate and its CA chain, in PEM.", bytes_max=forms.PEM_BYTES_MAX, required=True
    ),
}
CHANGES: Mapping[str, Field] = {
    "issuer_name": Text(
        "A name that can be used instead of the id.", pattern=NAME.pattern, rule=NAME.rule, default=None
    ),
    "leaf_not_after_behavior": Text(
        "What to do if a certificate would expire after the issuer.",
        choices=("err", "truncate", "permit"),
        default=None,
    ),
    "usage": Texts("The allowed usages of the issuer.", choices=USAGES, default=None),
    "manual_chain": Texts(
        "The issuer's CA chain, starting with the issuer itself. If empty, the chain is built automatically.",
        default=None,
    ),
    **{
        name: Texts(f"The issuer's own URLs of the {name.replace('_', ' ')}, overriding config/urls.", default=None)
        for name in URLS
    },
    "enable_aia_url_templating": Boolean("Expand templates such as {{issuer_id}} in the issuer's URLs."),
}


async def add_key(ctx: HandlerContext, view: StorageView, private: bytes, name: str) -> str:
    """Keep a key and return its id; that of the same key, if it is there."""
    there = await records.index(view)
    public = keys.public_of(private)
    mark = keys.fingerprint(public)
    for key_id, known in there.keys.items():
        if known.fingerprint == mark:
            return key_id
    _check_name(name, there.keys, "key_name")
    key_id, (kind, _) = records.new_id(ctx), keys.kind_of(keys.load_public(public))
    records.save(view, f"keys/{key_id}", Key(private=private, type=kind))
    known = Known(name=name, fingerprint=mark)
    _change(view, there, keys={**there.keys, key_id: known}, key=there.key or key_id)
    return key_id


async def add(ctx: HandlerContext, view: StorageView, certificate: bytes, key_id: str, name: str = "") -> str:
    """Keep an issuer and return its id; that of the same certificate, if it is there."""
    there = await records.index(view)
    mark = hashlib.sha256(certificate).digest()
    for issuer_id, known in there.issuers.items():
        if known.fingerprint == mark:
            return issuer_id
    _check_name(name, there.issuers, "issuer_name")
    issuer_id = records.new_id(ctx)
    own = x509.load_der_x509_certificate(certificate)
    known = Known(name=name, key_id=key_id, serial=forms.colons(own.serial_number), fingerprint=mark)
    default = issuer_id if key_id and (there.follows or not there.issuer) else there.issuer
    records.save(
        view,
        f"issuers/{issuer_id}",
        Issuer(certificate=certificate, authority=records.authority_of(own), key_id=key_id),
    )
    _change(view, there, issuers={**there.issuers, issuer_id: known}, issuer=default)
    await _arrange(view, await records.index(view))
    return issuer_id


async def bring(ctx: HandlerContext, view: StorageView) -> Response:
    """Take over certificates, and keys if there are any."""
    field = "pem_bundle" if "pem_bundle" in ctx.data else "certificate"
    before = await records.index(view)
    found = forms.blocks(ctx.data[field], field)
    key_ids = [
        await add_key(ctx, view, keys.read_pem(block, field), "")
        for what, block in found
        if what.endswith("PRIVATE KEY")
    ]
    issuer_ids = []
    for what, block in found:
        if what != "CERTIFICATE":
            continue
        certificate = forms.read_certificate(block, field)
        _check_authority(certificate, field)
        mark = keys.fingerprint(keys.public_der(certificate.public_key()))
        there = await records.index(view)
        key_id = next((one for one, known in there.keys.items() if known.fingerprint == mark), "")
        issuer_ids.append(await add(ctx, view, certificate.public_bytes(Encoding.DER), key_id))
    if not issuer_ids and not key_ids:
        raise InvalidArgument(f"{field} contains neither a certificate nor a private key", field=field)
    after = await records.index(view)
    return Response(
        data={
            "imported_issuers": [one for one in dict.fromkeys(issuer_ids) if one not in before.issuers] or None,
            "existing_issuers": [one for one in dict.fromkeys(issuer_ids) if one in before.issuers] or None,
            "imported_keys": [one for one in dict.fromkeys(key_ids) if one not in before.keys] or None,
            "existing_keys": [one for one in dict.fromkeys(key_ids) if one in before.keys] or None,
            "mapping": {one: after.issuers[one].key_id for one in issuer_ids},
        }
    )


async def list_issuers(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Their ids and names."""
    there = await records.index(view)
    if not there.issuers:
        raise NotFound("there are no issuers")
    info = {
        one: {
            "issuer_name": known.name,
            "key_id": known.key_id,
            "serial_number": known.serial,
            "is_default": one == there.issuer,
        }
        for one, known in there.issuers.items()
    }
    return Response(data={"keys": sorted(info), "key_info": info})


async def list_keys(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Their ids and names."""
    there = await records.index(view)
    if not there.keys:
        raise NotFound("there are no keys")
    info = {one: {"key_name": known.name, "is_default": one == there.key} for one, known in there.keys.items()}
    return Response(data={"keys": sorted(info), "key_info": info})


async def found(ctx: HandlerContext, view: StorageView) -> tuple[str, Issuer]:
    """The issuer that a path names. Raises NotFound."""
    try:
        return await records.issuer_of(view, ctx.fields.get("issuer", "default"))
    except InvalidArgument as error:
        raise NotFound(error.message) from None


async def read(ctx: HandlerContext, view: StorageView) -> Response:
    """An issuer and its settings."""
    return Response(data=await _shown(view, *await found(ctx, view)))


async def change(ctx: HandlerContext, view: StorageView) -> Response:
    """Change what is sent, and leave the rest."""
    issuer_id, issuer = await found(ctx, view)
    data, there = ctx.data, await records.index(view)
    if data["issuer_name"] is not None and data["issuer_name"] != there.issuers[issuer_id].name:
        _check_name(data["issuer_name"], there.issuers, "issuer_name")
        known = msgspec.structs.replace(there.issuers[issuer_id], name=data["issuer_name"])
        _change(view, there, issuers={**there.issuers, issuer_id: known})
    changes: dict[str, Any] = {}
    if data["leaf_not_after_behavior"]:
        changes["beyond"] = data["leaf_not_after_behavior"]
    if data["usage"] is not None:
        changes["usage"] = tuple(sorted({*data["usage"], "read-only"}))
    if data["manual_chain"] is not None:
        changes["manual"] = tuple(
            _must(records.resolve(there.issuers, one, there.issuer)) for one in data["manual_chain"]
        )
        if changes["manual"] and changes["manual"][0] != issuer_id:
            raise InvalidArgument("manual_chain must begin with the issuer itself", field="manual_chain")
    places = {name: data[name] for name in URLS if data[name] is not None}
    if places or data["enable_aia_url_templating"] is not None:
        urls = issuer.urls or Urls()
        templating = data["enable_aia_url_templating"]
        urls = msgspec.structs.replace(urls, **places, templating=urls.templating if templating is None else templating)
        changes["urls"] = None if urls == Urls() else urls
    records.save(view, f"issuers/{issuer_id}", msgspec.structs.replace(issuer, **changes))
    await _arrange(view, await records.index(view))
    return Response(data=await _shown(view, issuer_id, await _load(view, issuer_id)))


async def remove(ctx: HandlerContext, view: StorageView) -> Response:
    """Take an issuer away. Its key stays."""
    there = await records.index(view)
    issuer_id = records.resolve(there.issuers, ctx.fields["issuer"], there.issuer)
    if not issuer_id:
        return Response()
    view.delete(f"issuers/{issuer_id}")
    left = {one: known for one, known in there.issuers.items() if one != issuer_id}
    was_default = there.issuer == issuer_id
    _change(view, there, issuers=left, issuer="" if was_default else there.issuer)
    await _arrange(view, await records.index(view))
    warning = "the default issuer was deleted: choose another one at config/issuers"
    return Response(warnings=(warning,) if was_default and left else ())


async def remove_all(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Take all issuers and keys away, for good."""
    there = await records.index(view)
    for one in there.issuers:
        view.delete(f"issuers/{one}")
    for one in there.keys:
        view.delete(f"keys/{one}")
    _change(view, there, issuers={}, keys={}, issuer="", key="")
    return Response(
        warnings=("all issuers and keys were deleted: the certificates that they signed can no longer be revoked",)
    )


async def read_key(ctx: HandlerContext, view: StorageView) -> Response:
    """What a key is, never itself."""
    there = await records.index(view)
    return await _described(view, records.resolve(there.keys, ctx.fields["key"], there.key))


async def rename_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Give a key another name."""
    there = await records.index(view)
    key_id = _must(records.resolve(there.keys, ctx.fields["key"], there.key), "key_ref")
    if ctx.data["key_name"] != there.keys[key_id].name:
        _check_name(ctx.data["key_name"], there.keys, "key_name")
        known = msgspec.structs.replace(there.keys[key_id], name=ctx.data["key_name"])
        _change(view, there, keys={**there.keys, key_id: known})
    return await _described(view, key_id)


async def _described(view: StorageView, key_id: str) -> Response:
    key = await records.find(view, f"keys/{key_id}", Key) if key_id else None
    if key is None:
        raise NotFound("the mount has no such key")
    public = keys.load_public(keys.public_of(key.private))
    mark = x509.SubjectKeyIdentifier.from_public_key(public).digest.hex(":")  # type: ignore[arg-type]
    name = (await records.index(view)).keys[key_id].name
    return Response(data={"key_id": key_id, "key_name": name, "key_type": key.type, "subject_key_id": mark})


async def remove_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Take a key away that no issuer has."""
    there = await records.index(view)
    key_id = records.resolve(there.keys, ctx.fields["key"], there.key)
    if not key_id:
        return Response()
    if any(known.key_id == key_id for known in there.issuers.values()):
        raise FailedPrecondition("an issuer signs with this key: delete the issuer first")
    view.delete(f"keys/{key_id}")
    left = {one: known for one, known in there.keys.items() if one != key_id}
    _change(view, there, keys=left, key="" if there.key == key_id else there.key)
    return Response()


async def import_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Take over a key."""
    private = keys.read_pem(ctx.data["pem_bundle"], "pem_bundle")
    key_id = await add_key(ctx, view, private, ctx.data["key_name"])
    known = (await records.index(view)).keys[key_id]
    kind, _ = keys.kind_of(keys.load(private).public_key())
    return Response(data={"key_id": key_id, "key_name": known.name, "key_type": kind})


async def read_defaults(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """The issuer that signs where none is named."""
    there = await records.index(view)
    return Response(data={"default": there.issuer, "default_follows_latest_issuer": there.follows})


async def write_defaults(ctx: HandlerContext, view: StorageView) -> Response:
    """Choose it."""
    there = await records.index(view)
    follows = ctx.data["default_follows_latest_issuer"]
    issuer = records.resolve(there.issuers, ctx.data["default"], there.issuer) if ctx.data["default"] else there.issuer
    if ctx.data["default"]:
        _must(issuer, "default")
    _change(view, there, issuer=issuer, follows=there.follows if follows is None else follows)
    return await read_defaults(ctx, view)


async def read_default_key(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """The key that is used where none is named."""
    return Response(data={"default": (await records.index(view)).key})


async def write_default_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Choose it."""
    there = await records.index(view)
    _change(view, there, key=_must(records.resolve(there.keys, ctx.data["default"], there.key), "default"))
    return await read_default_key(ctx, view)


async def _shown(view: StorageView, issuer_id: str, issuer: Issuer) -> dict[str, Any]:
    known, urls = (await records.index(view)).issuers[issuer_id], issuer.urls or Urls()
    return {
        "issuer_id": issuer_id,
        "issuer_name": known.name,
        "key_id": issuer.key_id,
        "certificate": f"{forms.pem(issuer.certificate)}\n",
        "ca_chain": [f"{forms.pem(one)}\n" for one in issuer.chain],
        "manual_chain": list(issuer.manual) or None,
        "leaf_not_after_behavior": issuer.beyond,
        "usage": ",".join(issuer.usage),
        "revoked": bool(issuer.revoked),
        **({"revocation_time": issuer.revoked} if issuer.revoked else {}),
        **{name: list(getattr(urls, name)) for name in URLS},
        "enable_aia_url_templating": urls.templating,
    }


async def _arrange(view: StorageView, there: Index) -> None:
    """Work every issuer's chain out, now that another one is there or gone."""
    all_ = {one: await _load(view, one) for one in there.issuers}
    parsed = {one: x509.load_der_x509_certificate(issuer.certificate) for one, issuer in all_.items()}
    for one, issuer in all_.items():
        manual = tuple(other for other in issuer.manual if other in all_)
        chain = tuple(all_[other].certificate for other in manual or _chain(one, parsed))
        if chain != issuer.chain:
            records.save(view, f"issuers/{one}", msgspec.structs.replace(issuer, chain=chain))


async def _load(view: StorageView, issuer_id: str) -> Issuer:
    issuer = await records.find(view, f"issuers/{issuer_id}", Issuer)
    assert issuer is not None, "the index names what is there"
    return issuer


def _chain(first: str, parsed: Mapping[str, x509.Certificate]) -> Sequence[str]:
    """An issuer, and those that signed one after the other, as far as they are here."""
    chain = [first]
    while (own := parsed[chain[-1]]).issuer != own.subject:
        above = next((one for one, other in parsed.items() if one not in chain and _signed(own, other)), None)
        if above is None:
            break
        chain.append(above)
    return chain


def _signed(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except (ValueError, TypeError, InvalidSignature):
        return False
    return True


def _check_authority(certificate: x509.Certificate, field: str) -> None:
    try:
        authority = certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound:
        authority = False
    if not authority:
        raise InvalidArgument(f"{field} contains a certificate that is not a CA certificate", field=field)


def _check_name(name: str, known: Mapping[str, Known], field: str) -> None:
    if len(known) >= ISSUERS_MAX:
        raise FailedPrecondition(f"the mount has reached its limit of {ISSUERS_MAX} issuers or keys: delete some")
    if name == "default":
        raise InvalidArgument(f'{field} cannot be "default", which is a reserved name', field=field)
    if name and (name in known or any(one.name == name for one in known.values())):
        raise InvalidArgument(f"{field} is already in use", field=field)


def _change(view: StorageView, there: Index, **changes: Any) -> None:
    records.save(view, "index", msgspec.structs.replace(there, **changes))


def _must(found: str, field: str = "manual_chain") -> str:
    if not found:
        raise InvalidArgument(f"{field} names an issuer or key that does not exist in this mount", field=field)
    return found
