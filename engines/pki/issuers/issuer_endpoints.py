"""The endpoints that import, list, update and delete a mount's issuers and keys."""

import hashlib
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

import msgspec
from cryptography import x509

from holdfast.common.certificates.x509_reader import parse_certificate
from holdfast.core.plugin import (
    Boolean,
    Field,
    HandlerContext,
    IfEmpty,
    Operation,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.bad_records import MissingRecord
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.plugin.internal.error_kinds import MISSING_PREREQUISITE
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.presentation import Format
from holdfast.engines.pki import effects, keys, records
from holdfast.engines.pki import encoding as forms
from holdfast.engines.pki.issuance.issuance_steps import URLS, check_templates
from holdfast.engines.pki.issuers import hierarchy, reconciliation
from holdfast.engines.pki.records import ALWAYS_ERR, ISSUERS_MAX, USAGES, Index, IndexEntry, Issuer, Key, Urls
from holdfast.engines.pki.revocation import crl_copies, ledger
from holdfast.engines.pki.x509_builder import SIGNATURE_ALGORITHMS
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, NotFound

_TEMPLATING = "enable_aia_url_templating"

NAME = Text(
    "A name that can be used instead of the id.",
    pattern=r"[\w.-]*",
    rule="letters, digits, dots, dashes and underscores",
)
KEY_SETTINGS: Mapping[str, Field] = {
    "key_name": NAME,
    "enabled": Boolean("Whether the key signs certificates and CSRs."),
}
URL_FIELDS: Mapping[str, Field] = {
    name: Texts(f"The URLs of the {name.replace('_', ' ')}.", if_empty=IfEmpty.NOTHING) for name in URLS
}
BUNDLE: Mapping[str, Field] = {
    "pem_bundle": Text(
        "Certificates and private keys, in PEM.",
        bytes_max=forms.PEM_BYTES_MAX,
        required=True,
        secret=True,
        value_format=Format.MULTILINE,
    ),
}
KEY: Mapping[str, Field] = {**BUNDLE, "key_name": NAME}
SIGNED: Mapping[str, Field] = {
    "certificate": Text(
        "The signed certificate and its CA chain, in PEM.",
        bytes_max=forms.PEM_BYTES_MAX,
        required=True,
        value_format=Format.MULTILINE,
    ),
}
UPDATE_FIELDS: Mapping[str, Field] = {
    "issuer_name": Text(
        "A name that can be used instead of the id.", pattern=NAME.pattern, rule=NAME.rule, default=None
    ),
    "leaf_not_after_behavior": Text(
        "What to do if a certificate would expire after the issuer. always_enforce_err also rejects intermediate CAs,"
        " which are otherwise shortened.",
        choices=("err", ALWAYS_ERR, "truncate", "permit"),
        default=None,
    ),
    "revocation_signature_algorithm": Text(
        "The signature algorithm of CRLs and OCSP responses, such as SHA384WithRSA, SHA256WithRSAPSS or"
        " ECDSAWithSHA384. If empty, it is selected from the issuer's key. OCSP responses never use PSS.",
        default=None,
    ),
    "usage": Texts("The allowed usages of the issuer.", choices=USAGES, default=None, if_empty=IfEmpty.NOTHING),
    "manual_chain": Texts(
        "The issuer's CA chain, starting with the issuer itself or `self`. If empty, the chain is built automatically.",
        default=None,
        if_empty=IfEmpty.NOTHING,
    ),
    **{
        name: Texts(
            f"The issuer's own URLs of the {name.replace('_', ' ')}, overriding config/urls.",
            default=None,
            distinct=False,
            if_empty=IfEmpty.EVERYTHING,
        )
        for name in URLS
    },
    "enable_aia_url_templating": Boolean("Expand templates such as {{issuer_id}} in the issuer's URLs."),
}


async def add_key(ctx: HandlerContext, view: StorageView, key: Key, name: str) -> str:
    """Store a key and return its id. If the mount already has the key, return the existing id."""
    index = await records.load_index(view)
    fingerprint = keys.fingerprint(key.public)
    for key_id, entry in index.keys.items():
        if entry.fingerprint == fingerprint:
            return key_id
    check_name(name, index.keys, "key_name")
    key_id = records.new_id(ctx)
    records.save(view, f"keys/{key_id}", key)
    entry = IndexEntry(name=name, fingerprint=fingerprint)
    _update_index(view, index, keys={**index.keys, key_id: entry}, key=index.key or key_id)
    for issuer_id, issuer in (await reconciliation.reconcile(view, ctx.now)).items():
        if issuer.key_id == key_id and not index.issuer:
            _update_index(view, await records.load_index(view), issuer=issuer_id)
            break
    return key_id


async def add_managed_key(ctx: HandlerContext, view: StorageView, key: Key, name: str) -> str:
    """Like `add_key`. Raise FailedPrecondition if the mount has the key already, but stored or disabled."""
    key_id = await add_key(ctx, view, key, name)
    known = await records.find(view, f"keys/{key_id}", Key) or key
    if not known.managed:
        raise FailedPrecondition(
            f"the mount stores this private key, and would not use the HSM: save the certificates of its issuers,"
            f" delete the issuers and key/{key_id}, repeat this request, and import the certificates"
        )
    known.check_enabled(key_id)
    if known.managed != key.managed:  # it was registered again
        records.save(view, f"keys/{key_id}", msgspec.structs.replace(known, managed=key.managed))
    return key_id


async def add(ctx: HandlerContext, view: StorageView, certificate: bytes, name: str) -> str:
    """Store a new issuer and return its id."""
    issuer_id = await _store(ctx, view, certificate, name)
    await _adopt(ctx, view, [issuer_id])
    return issuer_id


async def _adopt(ctx: HandlerContext, view: StorageView, new_ids: Sequence[str]) -> tuple[str, ...]:
    """Link new issuers to their keys and parents, and update the default issuer. Return warnings."""
    by_id = await reconciliation.reconcile(view, ctx.now)
    index = await records.load_index(view)
    signers = [issuer_id for issuer_id in new_ids if by_id[issuer_id].key_id]
    for key_id in (by_id[issuer_id].key_id for issuer_id in signers):
        if key := await records.find(view, f"keys/{key_id}", Key):
            key.check_enabled(key_id)
    if signers and (not index.issuer or (index.follows and len(signers) == 1)):
        _update_index(view, index, issuer=signers[0])
    elif signers and index.follows:
        return ("the default issuer is unchanged, because several new issuers have keys: choose one at config/issuers",)
    return ()


async def _store(ctx: HandlerContext, view: StorageView, certificate: bytes, name: str) -> str:
    """Store an issuer and return its id. If the mount already has the certificate, return the existing id."""
    index = await records.load_index(view)
    fingerprint = hashlib.sha256(certificate).digest()
    for issuer_id, entry in index.issuers.items():
        if entry.fingerprint == fingerprint:
            return issuer_id
    check_name(name, index.issuers, "issuer_name")
    issuer_id = records.new_id(ctx)
    serial = forms.format_serial(parse_certificate(certificate).serial_number)
    entry = IndexEntry(name=name, serial=serial, fingerprint=fingerprint)
    issuer = Issuer(certificate=certificate, authority=hierarchy.describe(certificate).authority)
    records.save(view, f"issuers/{issuer_id}", issuer)
    _update_index(view, index, issuers={**index.issuers, issuer_id: entry})
    return issuer_id


async def import_bundle(ctx: HandlerContext, view: StorageView) -> Response:
    """Import the CA certificates and private keys in a PEM bundle."""
    field = "pem_bundle" if "pem_bundle" in ctx.data else "certificate"
    before = await records.load_index(view)
    pem_blocks = forms.blocks(ctx.data[field], field)
    key_ids = [
        await add_key(ctx, view, Key.from_private(keys.read_pem(block, field)), "")
        for label, block in pem_blocks
        if label.endswith("PRIVATE KEY")
    ]
    issuer_ids = []
    for label, block in pem_blocks:
        if label != "CERTIFICATE":
            continue
        certificate = forms.read_certificate_der(block, field)
        check_is_ca(parse_certificate(certificate), field)
        issuer_ids.append(await _store(ctx, view, certificate, ""))
    if not issuer_ids and not key_ids:
        raise InvalidArgument(f"{field} contains neither a certificate nor a private key", field=field)
    new_ids = [id_ for id_ in dict.fromkeys(issuer_ids) if id_ not in before.issuers]
    warnings = await _adopt(ctx, view, new_ids)
    after = await records.load_index(view)
    return Response(
        data={
            "imported_issuers": new_ids or None,
            "existing_issuers": [id_ for id_ in dict.fromkeys(issuer_ids) if id_ in before.issuers] or None,
            "imported_keys": [id_ for id_ in dict.fromkeys(key_ids) if id_ not in before.keys] or None,
            "existing_keys": [id_ for id_ in dict.fromkeys(key_ids) if id_ in before.keys] or None,
            "mapping": {id_: after.issuers[id_].key_id for id_ in issuer_ids},
        },
        warnings=warnings,
    )


async def list_issuers(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    index = await records.load_index(view)
    if not index.issuers:
        raise NotFound("this mount has no issuers")
    info = {
        issuer_id: {
            "issuer_name": entry.name,
            "key_id": entry.key_id,
            "serial_number": entry.serial,
            "is_default": issuer_id == index.issuer,
        }
        for issuer_id, entry in index.issuers.items()
    }
    return Response(data={"keys": sorted(info), "key_info": info})


async def list_keys(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    index = await records.load_index(view)
    if not index.keys:
        raise NotFound("this mount has no keys")
    info = {key_id: {"key_name": entry.name, "is_default": key_id == index.key} for key_id, entry in index.keys.items()}
    return Response(data={"keys": sorted(info), "key_info": info})


async def issuer_from_path(ctx: HandlerContext, view: StorageView) -> tuple[str, Issuer]:
    """Return the id and record of the issuer in the path, or of the default. Raise NotFound if it does not exist."""
    try:
        return await records.resolve_issuer(view, ctx.fields.get("issuer", "default"))
    except InvalidArgument as error:
        raise _not_found(ctx, "issuer", error.message) from None


def _not_found(ctx: HandlerContext, field: str, message: str) -> HoldfastError:
    """Return the error for a missing issuer or key. Terraform recreates it only after Vault's message and status."""
    error_class = InvalidArgument if ctx.vault_api and field in ctx.fields else NotFound
    return error_class(message, field=field)


async def read(ctx: HandlerContext, view: StorageView) -> Response:
    """Return an issuer and its settings."""
    return Response(data=await _issuer_to_response(ctx, view, *await issuer_from_path(ctx, view)))


async def update_issuer(ctx: HandlerContext, view: StorageView) -> Response:
    """Update the issuer settings that the request contains.

    Vault resets the omitted settings, which would let a retired issuer sign again. Here they are kept, with one
    exception that only restricts: through Vault's API, a write resets a lenient leaf_not_after_behavior.
    """
    issuer_id, issuer = await issuer_from_path(ctx, view)
    data, index = ctx.data, await records.load_index(view)
    if ctx.vault_api and ctx.operation is not Operation.PATCH and issuer.beyond != ALWAYS_ERR:
        data = {**data, "leaf_not_after_behavior": data["leaf_not_after_behavior"] or "err"}
    effect = effects.PATCH_ISSUER if ctx.operation is Operation.PATCH else effects.UPDATE_ISSUER
    await effects.authorize_issuer(ctx, effect, index, issuer_id)
    if data["issuer_name"] is not None and data["issuer_name"] != index.issuers[issuer_id].name:
        check_name(data["issuer_name"], index.issuers, "issuer_name")
        entry = msgspec.structs.replace(index.issuers[issuer_id], name=data["issuer_name"])
        _update_index(view, index, issuers={**index.issuers, issuer_id: entry})
    changes: dict[str, Any] = {}
    if data["leaf_not_after_behavior"]:
        changes["beyond"] = data["leaf_not_after_behavior"]
    if data["revocation_signature_algorithm"] is not None:
        changes["revocation_algorithm"] = resolve_algorithm(issuer, data["revocation_signature_algorithm"])
    if data["usage"] is not None:
        changes["usage"] = tuple(sorted({*data["usage"], "read-only"}))
    if data["manual_chain"] is not None:
        changes["manual"] = tuple(
            issuer_id
            if (position, reference) == (0, "self")
            else _require_id(records.resolve(index.issuers, reference, index.issuer))
            for position, reference in enumerate(data["manual_chain"])
        )
        if changes["manual"] and changes["manual"][0] != issuer_id:
            raise InvalidArgument("manual_chain must begin with the issuer itself", field="manual_chain")
        if issuer.manual:
            changes["chain"] = ()  # it must not pass for an imported chain
    url_changes = {name: data[name] for name in URLS if data[name] is not None}
    if url_changes or data["enable_aia_url_templating"] is not None:
        urls = issuer.urls or Urls()
        templating = data["enable_aia_url_templating"]
        urls = msgspec.structs.replace(
            urls, **url_changes, templating=urls.templating if templating is None else templating
        )
        check_templates(urls, _TEMPLATING)
        changes["urls"] = None if urls == Urls() else urls
        emptied = {*issuer.cleared_urls, *_names_of_urls(issuer.urls)} - _names_of_urls(urls)
        changes["cleared_urls"] = tuple(sorted(emptied)) if _names_of_urls(urls) else ()
    records.save(view, f"issuers/{issuer_id}", msgspec.structs.replace(issuer, **changes))
    await reconciliation.reconcile(view, ctx.now)
    issuer = await _load(view, issuer_id)
    return Response(data=await _issuer_to_response(ctx, view, issuer_id, issuer), warnings=_url_warnings(issuer.urls))


def _url_warnings(urls: Urls | None) -> tuple[str, ...]:
    return () if urls is None or urls.templating else check_templates(urls, _TEMPLATING)


def resolve_algorithm(issuer: Issuer, requested: str) -> str:
    """Return the canonical name of a signature algorithm. Raise InvalidArgument unless the issuer's key supports it."""
    if not requested:
        return ""
    key_type, _ = keys.type_and_bits(parse_certificate(issuer.certificate).public_key())
    supported = {name.lower(): name for name, (kind, _, _) in SIGNATURE_ALGORITHMS.items() if kind == key_type}
    if requested.lower() not in supported:
        raise InvalidArgument(
            f"for this issuer's key, revocation_signature_algorithm must be one of {', '.join(supported.values())}",
            field="revocation_signature_algorithm",
        )
    return supported[requested.lower()]


async def remove(ctx: HandlerContext, view: StorageView) -> Response:
    """Delete an issuer, but not its key."""
    index = await records.load_index(view)
    issuer_id = records.resolve(index.issuers, ctx.fields["issuer"], index.issuer)
    if not issuer_id:
        return Response()
    await effects.authorize_issuer(ctx, effects.DELETE_ISSUER, index, issuer_id)
    await _delete(view, index, [issuer_id], ctx.now)
    warning = "the default issuer was deleted: choose another one at config/issuers"
    return Response(warnings=(warning,) if index.issuer == issuer_id and len(index.issuers) > 1 else ())


async def remove_expired(view: StorageView, before: int, context: PeriodicContext) -> Sequence[str]:
    """Delete the issuers that expired before a Unix time, except the default, and return their ids. Keys remain."""

    async def has_expired(issuer_id: str) -> bool:
        certificate = parse_certificate((await _load(view, issuer_id)).certificate)
        return certificate.not_valid_after_utc.timestamp() < before

    index = await records.load_index(view)
    others = [issuer_id for issuer_id in index.issuers if issuer_id != index.issuer]
    expired = [
        issuer_id for issuer_id in others if await context.attempt(f"issuer/{issuer_id}", has_expired, issuer_id)
    ]
    if expired:
        await _delete(view, index, expired, context.now)
    return expired


async def _delete(view: StorageView, index: Index, issuer_ids: Sequence[str], now: datetime) -> None:
    fingerprints = {index.issuers[issuer_id].fingerprint for issuer_id in issuer_ids}  # the records may be damaged
    for issuer_id in issuer_ids:
        view.delete(f"issuers/{issuer_id}")
        await crl_copies.delete(view, issuer_id)
    remaining = {other_id: entry for other_id, entry in index.issuers.items() if other_id not in issuer_ids}
    _update_index(view, index, issuers=remaining, issuer="" if index.issuer in issuer_ids else index.issuer)
    in_chains = {der for issuer in (await records.load_issuers(view)).values() for der in issuer.chain}
    deleted = {der for der in in_chains if hashlib.sha256(der).digest() in fingerprints}
    await reconciliation.reconcile(view, now, deleted)


async def remove_all(ctx: HandlerContext, view: StorageView) -> Response:
    """Permanently delete all issuers and keys."""
    index = await records.load_index(view)
    for id_ in index.issuers:
        await effects.authorize_issuer(ctx, effects.DELETE_ISSUER, index, id_)
        view.delete(f"issuers/{id_}")
        await crl_copies.delete(view, id_)
    for id_ in index.keys:
        await effects.authorize_key(ctx, effects.DELETE_KEY, index, id_)
        view.delete(f"keys/{id_}")
    _update_index(view, index, issuers={}, keys={}, issuer="", key="")
    return Response(
        warnings=("all issuers and keys were deleted: the certificates that they signed can no longer be revoked",)
    )


async def read_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a key's metadata, never the private key."""
    index = await records.load_index(view)
    return await _key_response(ctx, view, records.resolve(index.keys, ctx.fields["key"], index.key))


async def rename_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Rename, enable or disable a key. With `enabled`, an omitted name stays."""
    enabled = ctx.data["enabled"]
    index = await records.load_index(view)
    key_id = _require_id(records.resolve(index.keys, ctx.fields["key"], index.key), "key_ref")
    await effects.authorize_key(ctx, effects.RENAME_KEY, index, key_id)
    if enabled is not None and (key := await records.find(view, f"keys/{key_id}", Key)):
        records.save(view, f"keys/{key_id}", msgspec.structs.replace(key, enabled=enabled))
    if (ctx.data["key_name"] or enabled is None) and ctx.data["key_name"] != index.keys[key_id].name:
        check_name(ctx.data["key_name"], index.keys, "key_name")
        entry = msgspec.structs.replace(index.keys[key_id], name=ctx.data["key_name"])
        _update_index(view, index, keys={**index.keys, key_id: entry})
    return await _key_response(ctx, view, key_id)


async def _key_response(ctx: HandlerContext, view: StorageView, key_id: str) -> Response:
    key = await records.find(view, f"keys/{key_id}", Key) if key_id else None
    if key is None:
        raise _not_found(ctx, "key", "unable to find PKI key for reference: list the mount's keys at keys/")
    public = keys.load_public(key.public)
    subject_key_id = x509.SubjectKeyIdentifier.from_public_key(public).digest.hex(":")  # type: ignore[arg-type]
    name = (await records.load_index(view)).keys[key_id].name
    data = {"key_id": key_id, "key_name": name, "key_type": key.type, "subject_key_id": subject_key_id}
    if key.managed:
        data |= {"managed_key_id": key.managed.id, "managed_key_name": key.managed.name}
    return Response(data=data if key.enabled is msgspec.UNSET else {**data, "enabled": key.enabled})


async def remove_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Delete a key, unless an issuer uses it."""
    index = await records.load_index(view)
    key_id = records.resolve(index.keys, ctx.fields["key"], index.key)
    if not key_id:
        return Response()
    await effects.authorize_key(ctx, effects.DELETE_KEY, index, key_id)
    if any(issuer.key_id == key_id for _, issuer in hierarchy.derive(await records.load_issuers(view), index.keys)):
        raise FailedPrecondition("an issuer signs with this key: delete the issuer first")
    view.delete(f"keys/{key_id}")
    remaining = {other_id: entry for other_id, entry in index.keys.items() if other_id != key_id}
    _update_index(view, index, keys=remaining, key="" if index.key == key_id else index.key)
    return Response()


async def import_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Import a PEM private key."""
    key = Key.from_private(keys.read_pem(ctx.data["pem_bundle"], "pem_bundle"))
    key_id = await add_key(ctx, view, key, ctx.data["key_name"])
    entry = (await records.load_index(view)).keys[key_id]
    return Response(data={"key_id": key_id, "key_name": entry.name, "key_type": key.type})


async def read_defaults(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Return the default issuer's id, and whether new issuers become the default."""
    index = await records.load_index(view)
    return Response(data={"default": index.issuer, "default_follows_latest_issuer": index.follows})


async def write_defaults(ctx: HandlerContext, view: StorageView) -> Response:
    index = await records.load_index(view)
    follows = ctx.data["default_follows_latest_issuer"]
    issuer = records.resolve(index.issuers, ctx.data["default"], index.issuer) if ctx.data["default"] else index.issuer
    if ctx.data["default"]:
        _require_id(issuer, "default")
    _update_index(view, index, issuer=issuer, follows=index.follows if follows is None else follows)
    return await read_defaults(ctx, view)


async def read_default_key(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Return the default key's id."""
    return Response(data={"default": (await records.load_index(view)).key})


async def write_default_key(ctx: HandlerContext, view: StorageView) -> Response:
    index = await records.load_index(view)
    _update_index(view, index, key=_require_id(records.resolve(index.keys, ctx.data["default"], index.key), "default"))
    return await read_default_key(ctx, view)


async def _issuer_to_response(ctx: HandlerContext, view: StorageView, issuer_id: str, issuer: Issuer) -> dict[str, Any]:
    entry, urls = (await records.load_index(view)).issuers[issuer_id], issuer.urls or Urls()
    used = _names_of_urls(urls)
    unset = {*URLS} - used - {*issuer.cleared_urls} if used and ctx.vault_api else set()
    revocation = {"revocation_time": issuer.revoked, "revocation_time_rfc3339": rfc3339_of(issuer.revoked)}
    return {
        "issuer_id": issuer_id,
        "issuer_name": entry.name,
        "key_id": issuer.key_id,
        "certificate": f"{forms.pem(issuer.certificate)}\n",
        "ca_chain": [f"{forms.pem(der)}\n" for der in issuer.chain],
        "manual_chain": list(issuer.manual) or None,
        "leaf_not_after_behavior": issuer.beyond,
        "revocation_signature_algorithm": issuer.revocation_algorithm,
        "usage": ",".join(usage for usage in issuer.usage if not (issuer.revoked and usage == "issuing-certificates")),
        "revoked": bool(issuer.revoked),
        **(revocation if issuer.revoked else {}),
        **ledger.reason_to_response(issuer.revocation_reason),
        **{name: list(getattr(urls, name)) for name in URLS},
        **dict.fromkeys(unset),
        "enable_aia_url_templating": urls.templating,
    }


def _names_of_urls(urls: Urls | None) -> set[str]:
    """Return the names of the URL lists that have entries."""
    return {name for name in URLS if urls and getattr(urls, name)}


async def _load(view: StorageView, issuer_id: str) -> Issuer:
    issuer = await records.find(view, f"issuers/{issuer_id}", Issuer)
    if issuer is None:
        raise MissingRecord("the index of issuers points to a missing issuer")
    return issuer


def check_is_ca(certificate: x509.Certificate, field: str) -> None:
    """Raise InvalidArgument unless the certificate's basic constraints mark it as a CA."""
    try:
        is_ca = certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound:
        is_ca = False
    if not is_ca:
        raise InvalidArgument(f"{field} contains a certificate that is not a CA certificate", field=field)


def check_name(name: str, known: Mapping[str, IndexEntry], field: str) -> None:
    """Raise an error unless an issuer or key with this name can be added to the `known` ones."""
    if len(known) >= ISSUERS_MAX:
        raise FailedPrecondition(f"the mount has reached its limit of {ISSUERS_MAX} issuers or keys: delete some")
    if name == "default":
        raise InvalidArgument(f'{field} cannot be "default", which is a reserved name', field=field)
    if name and (name in known or any(entry.name == name for entry in known.values())):
        raise InvalidArgument(f"{field.replace('_', ' ')} already in use: choose another name", field=field)


def _update_index(view: StorageView, there: Index, **changes: Any) -> None:
    records.save(view, "index", msgspec.structs.replace(there, **changes))


def _require_id(found: str, field: str = "manual_chain") -> str:
    if not found:
        raise InvalidArgument(
            f"{field} names an issuer or key that does not exist in this mount",
            field=field,
            details=MISSING_PREREQUISITE,
        )
    return found
