"""The paths that store the keys, issuers, certificates and ACME accounts of a Vault snapshot under their own ids."""

import hashlib
from collections.abc import Mapping

import msgspec
from cryptography import x509

from holdfast.common.certificates.x509_reader import names_of, parse_certificate
from holdfast.core.plugin import (
    Base64,
    Boolean,
    Field,
    HandlerContext,
    IfEmpty,
    Object,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.forms import Objects
from holdfast.core.plugin.helpers.import_paths import Timestamp, import_path, unix_time
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.presentation import Format
from holdfast.engines.pki import encoding, keys, records
from holdfast.engines.pki.acme import jws
from holdfast.engines.pki.acme import store as acme
from holdfast.engines.pki.acme.problems import Problem
from holdfast.engines.pki.issuance.issuance_steps import URLS
from holdfast.engines.pki.issuers import hierarchy, issuer_endpoints
from holdfast.engines.pki.records import Certificate, IndexEntry, Issuer, Key, Urls
from holdfast.engines.pki.revocation import ledger
from holdfast.proto.errors import InvalidArgument

_KEY: Mapping[str, Field] = {
    "private_key": Text(
        "The private key, in PEM.", bytes_max=64 * 1024, required=True, secret=True, value_format=Format.MULTILINE
    ),
    "key_name": issuer_endpoints.NAME,
}
_ISSUER: Mapping[str, Field] = {
    **issuer_endpoints.UPDATE_FIELDS,
    "certificate": Text(
        "The CA certificate, in PEM.", bytes_max=encoding.PEM_BYTES_MAX, required=True, value_format=Format.MULTILINE
    ),
    "ca_chain": Texts("The certificate and its parent CAs, each in PEM.", if_empty=IfEmpty.NOTHING),
    "revocation_time": Timestamp("When the issuer was revoked, if ever."),
}
_CERTIFICATE: Mapping[str, Field] = {
    "certificate": Base64("The certificate, in DER.", bytes_max=encoding.PEM_BYTES_MAX, required=True),
    "revocation_time": Timestamp("When the certificate was revoked, if ever."),
    "account": Text("The id of the ACME account that ordered the certificate, if any."),
}
_DIRECTORY = Text("The ACME directory, such as roles/web/acme.", required=True)
_ACCOUNT: Mapping[str, Field] = {
    "jwk": Object("The account's public key.", required=True),
    "directory": _DIRECTORY,
    "status": Text("The account's status.", choices=(acme.VALID, acme.DEACTIVATED, acme.REVOKED), required=True),
    "contact": Texts("The account's contact URLs.", if_empty=IfEmpty.NOTHING),
    "terms_of_service_agreed": Boolean("Whether the client agreed to the terms of service.", default=False),
    "eab_id": Text("The id of the EAB key with which the account was created, if any."),
    "created_time": Timestamp("When the account was created."),
    "revoked_time": Timestamp("When the account was revoked, if ever."),
}
_EAB_KEY: Mapping[str, Field] = {
    "key": Base64("The HMAC key.", required=True, secret=True),
    "directory": _DIRECTORY,
    "created_time": Timestamp("When the key was created.", required=True),
}


async def _import_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Store a private key. Unlike `keys/import`, never make it the default."""
    key_id, index = ctx.fields["id"], await records.load_index(view)
    issuer_endpoints.check_name(ctx.data["key_name"], _without(index.keys, key_id), "key_name")
    private = await ctx.compute(keys.read_pem, ctx.data["private_key"], "private_key")
    public = keys.public_of(private)
    records.save(view, f"keys/{key_id}", Key(private=private, type=keys.type_and_bits(keys.load_public(public))[0]))
    entry = IndexEntry(name=ctx.data["key_name"], fingerprint=keys.fingerprint(public))
    records.save(view, "index", msgspec.structs.replace(index, keys={**index.keys, key_id: entry}))
    return Response()


async def _import_issuer(ctx: HandlerContext, view: StorageView) -> Response:
    """Store an issuer together with its restrictions and chain, and link it to its key if that was imported."""
    issuer_id, data, index = ctx.fields["id"], ctx.data, await records.load_index(view)
    name = data["issuer_name"] or ""
    issuer_endpoints.check_name(name, _without(index.issuers, issuer_id), "issuer_name")
    der = encoding.read_first_certificate_der(data["certificate"], "certificate")
    certificate = parse_certificate(der)
    issuer_endpoints.check_is_ca(certificate, "certificate")
    fingerprint = hierarchy.describe(der).key_fingerprint
    key_id = next((key_id for key_id, entry in index.keys.items() if entry.fingerprint == fingerprint), "")
    urls = Urls(**{kind: data[kind] or () for kind in URLS}, templating=bool(data["enable_aia_url_templating"]))
    chain = tuple(encoding.read_first_certificate_der(pem, "ca_chain") for pem in data["ca_chain"])
    issuer = Issuer(
        certificate=der,
        authority=hierarchy.describe(der).authority,
        key_id=key_id,
        chain=chain or (der,),
        manual=data["manual_chain"] or (),
        usage=tuple(sorted({*(data["usage"] or ()), "read-only"})),
        beyond=data["leaf_not_after_behavior"] or "err",
        urls=None if urls == Urls() else urls,
        revoked=int(unix_time(data["revocation_time"])),
    )
    algorithm = issuer_endpoints.resolve_algorithm(issuer, data["revocation_signature_algorithm"] or "")
    records.save(view, f"issuers/{issuer_id}", msgspec.structs.replace(issuer, revocation_algorithm=algorithm))
    serial = encoding.format_serial(certificate.serial_number)
    entry = IndexEntry(name=name, key_id=key_id, serial=serial, fingerprint=hashlib.sha256(der).digest())
    records.save(view, "index", msgspec.structs.replace(index, issuers={**index.issuers, issuer_id: entry}))
    return Response()


def _without(entries: Mapping[str, IndexEntry], entry_id: str) -> dict[str, IndexEntry]:
    return {other_id: entry for other_id, entry in entries.items() if other_id != entry_id}


class _Signers:
    """Finds the issuer of a certificate among a mount's issuers. by_id: the issuers. default: the default's id."""

    def __init__(self, by_id: Mapping[str, Issuer], default: str) -> None:
        self._by_id = by_id
        self._default = by_id.get(default)
        self._by_subject: dict[bytes, list[tuple[str, x509.Certificate]]] = {}
        for issuer_id, issuer in sorted(by_id.items(), key=lambda item: not item[1].key_id):
            parsed = parse_certificate(issuer.certificate)
            self._by_subject.setdefault(names_of(issuer.certificate).subject, []).append((issuer_id, parsed))

    def build_record(self, der: bytes) -> tuple[int, Certificate]:
        """Return a certificate's serial number and record. Raises InvalidArgument.

        Vault lists a certificate whose issuer was deleted on the default issuer's CRL, and that entry is kept.
        """
        try:
            certificate = parse_certificate(der)
            issuer_id = self._find_issuer(der)
            serial, expires = certificate.serial_number, int(certificate.not_valid_after_utc.timestamp())
        except encoding.PARSE_ERRORS:
            raise InvalidArgument("a certificate cannot be parsed", field="certificates") from None
        if not 0 < serial < 1 << 160:
            raise InvalidArgument("a certificate's serial number is not 1 to 20 bytes long", field="certificates")
        issuer = self._by_id.get(issuer_id, self._default)
        authority = ledger.UNASSIGNED if issuer is None else issuer.authority
        return serial, Certificate(certificate=der, issuer_id=issuer_id, authority=authority, expires=expires)

    def belongs_on_crl(self, record: Certificate) -> bool:
        """Return whether a revoked certificate is listed. An issuer is listed only by a parent CA in this mount."""
        own = next((issuer for issuer in self._by_id.values() if issuer.certificate == record.certificate), None)
        return own is None or (bool(record.issuer_id) and record.authority != own.authority)

    def _find_issuer(self, der: bytes) -> str:
        """Return the id of a certificate's issuer, or "". An unambiguous key identifier spares the signature check."""
        candidates = self._by_subject.get(names_of(der).issuer, ())
        wanted = _key_identifier(parse_certificate(der), x509.AuthorityKeyIdentifier)
        matching = [
            id_ for id_, ca in candidates if wanted and wanted == _key_identifier(ca, x509.SubjectKeyIdentifier)
        ]
        if len({self._by_id[issuer_id].authority for issuer_id in matching}) == 1:
            return matching[0]
        return hierarchy.find_signer(self._by_id, der)


def _key_identifier(
    certificate: x509.Certificate, kind: type[x509.AuthorityKeyIdentifier | x509.SubjectKeyIdentifier]
) -> bytes | None:
    try:
        return certificate.extensions.get_extension_for_class(kind).value.key_identifier
    except (x509.ExtensionNotFound, *encoding.PARSE_ERRORS):
        return None


async def _import_certificates(ctx: HandlerContext, view: StorageView) -> Response:
    """Store certificates. A certificate may be sent again to add its revocation or account, and never loses either."""
    index = await records.load_index(view)
    by_id = {issuer_id: (await records.resolve_issuer(view, issuer_id))[1] for issuer_id in index.issuers}
    signers = _Signers(by_id, index.issuer)
    async for item in paced(ctx.data["certificates"]):
        serial, record = signers.build_record(item["certificate"])
        path = f"certs/{encoding.serial_key(serial)}"
        record = await records.find(view, path, Certificate) or record
        record = msgspec.structs.replace(record, account=item["account"] or record.account)
        records.save(view, path, record)
        if item["revocation_time"] is not None and signers.belongs_on_crl(record):
            revoked = int(unix_time(item["revocation_time"]))
            await ledger.publish(view, msgspec.structs.replace(record, revoked=revoked), ctx.now)
    return Response()


async def _import_account(ctx: HandlerContext, view: StorageView) -> Response:
    """Store an ACME account, so that the account URL that its client has saved keeps working."""
    account_id, data = ctx.fields["id"], ctx.data
    try:
        key = jws.public_key(data["jwk"])
    except Problem as problem:
        raise InvalidArgument(problem.detail, field="jwk") from None
    account = acme.Account(
        key=key,
        directory=data["directory"],
        contact=data["contact"],
        agreed=data["terms_of_service_agreed"],
        status=data["status"],
        binding=data["eab_id"],
        used=int(ctx.now.timestamp()),
        created=int(unix_time(data["created_time"])),
        revoked=int(unix_time(data["revoked_time"])),
    )
    records.save(view, f"acme/accounts/{account_id}", account)
    view.put(f"acme/keys/{jws.thumbprint(key)}/{acme.directory_hash(account.directory)}", account_id.encode())
    return Response()


async def _import_eab_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Store an unused external account binding (EAB) key."""
    eab_key = acme.EabKey(
        secret=ctx.data["key"], directory=ctx.data["directory"], created=rfc3339(ctx.data["created_time"])
    )
    records.save(view, f"acme/eab/{ctx.fields['id']}", eab_key)
    return Response()


PATHS = (
    import_path("keys/{id}", _import_key, "Import a private key.", _KEY),
    import_path("issuers/{id}", _import_issuer, "Import an issuer.", _ISSUER),
    import_path(
        "certificates",
        _import_certificates,
        "Import issued certificates and their revocations.",
        {"certificates": Objects("The certificates.", members=_CERTIFICATE)},
    ),
    import_path("acme-accounts/{id}", _import_account, "Import an ACME account.", _ACCOUNT),
    import_path("acme-eab/{id}", _import_eab_key, "Import an unused EAB key.", _EAB_KEY),
)
