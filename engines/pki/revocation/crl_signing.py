"""The endpoints that sign a CRL whose entries the caller supplies: resign-crls and sign-revocation-list.

The result is only returned. The mount's own CRLs and OCSP responses do not change.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, ClassVar

from cryptography import x509

from holdfast.common.certificates.x509_loading import load_pem_crl
from holdfast.common.certificates.x509_reader import parse_certificate
from holdfast.core.plugin import (
    Base64,
    Boolean,
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    Integer,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.effects import Effect
from holdfast.core.plugin.fields import NotNull
from holdfast.core.plugin.forms import Objects
from holdfast.core.plugin.presentation import Format
from holdfast.engines.pki import effects, encoding, records
from holdfast.engines.pki.records import CrlSettings, Issuer
from holdfast.engines.pki.signers import load_signer
from holdfast.engines.pki.x509_builder import CrlEntry, CrlTemplate, EncodedExtension, sign_crl
from holdfast.proto.errors import InvalidArgument

ENTRIES_MAX = 20_000
"""The maximum length of revoked_certs."""

_RESERVED = {kind.oid.dotted_string for kind in (x509.AuthorityKeyIdentifier, x509.CRLNumber, x509.DeltaCRLIndicator)}


@dataclass(frozen=True, kw_only=True)
class _Time(Field):
    """An RFC 3339 timestamp or a Unix time, parsed to a Unix time."""

    kind: ClassVar[str] = "time"

    def read(self, value: Any, name: str) -> Any:
        if re.fullmatch(r"[0-9]{1,11}", text := str(value)):
            return int(text)
        try:
            moment = datetime.fromisoformat(text)
            return int((moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp())
        except ValueError, OverflowError:
            raise InvalidArgument(f"{name} must be a Unix time or like 2027-01-31T00:00:00Z", field=name) from None

    def schema(self) -> dict[str, Any]:
        return {"type": ["string", "integer"]}


_EXTENSION: Mapping[str, Field] = {
    "id": Text("The extension's OID.", pattern=r"[0-2](\.[0-9]+)+", rule="an OID such as 2.5.29.21", required=True),
    "critical": Boolean("Mark the extension as critical.", default=False),
    "value": Base64("The extension's value in DER.", required=True),
}
_ENTRY: Mapping[str, Field] = {
    "serial_number": Text("The certificate's serial number in hex, with or without colons.", required=True),
    "revocation_time": _Time("The revocation time, in RFC 3339 format or as a Unix time.", required=True),
    "extensions": Objects("The entry's extensions, such as a reason code.", members=_EXTENSION, count_max=16),
}
_CRL: Mapping[str, Field] = {
    "crl_number": Integer("The value of the CRL Number extension.", default=0),
    "delta_crl_base_number": Integer(
        "The number of the base CRL, which makes the result a delta CRL. -1 selects a complete CRL.",
        minimum=-1,
        null_value=0,
        default=-1,
    ),
    "next_update": Duration("The validity period of the CRL.", default=CrlSettings().expiry_s, null_value=NotNull()),
    "format": Text(
        "The encoding of the CRL: pem, or der for base64.", choices=("pem", "der"), default="pem", null_value=NotNull()
    ),
}
RESIGN: Mapping[str, Field] = {
    "crls": Texts(
        "The CRLs to combine, in PEM. The issuer's key must have signed each CRL.",
        value_format=Format.MULTILINE,
        if_empty=IfEmpty.NOTHING,
    ),
    **_CRL,
}
SIGN: Mapping[str, Field] = {
    "revoked_certs": Objects("The revoked certificates to list.", members=_ENTRY, count_max=ENTRIES_MAX),
    "extensions": Objects("Additional extensions of the CRL.", members=_EXTENSION, count_max=16),
    **_CRL,
}


async def resign_crls(ctx: HandlerContext, view: StorageView) -> Response:
    """Combine CRLs of one issuer, such as those of several clusters, and sign the result."""
    issuer = await _load_issuer(ctx, view, effects.RESIGN_CRLS)
    entries, conflicts = await ctx.compute(_merge_crls, ctx.data["crls"], issuer.certificate)
    warning = f"{conflicts} serial numbers have several revocation times: the earliest time of each was used"
    return Response(data=await _sign(ctx, view, issuer, entries), warnings=(warning,) if conflicts else ())


async def sign_revocation_list(ctx: HandlerContext, view: StorageView) -> Response:
    """Sign a CRL with the entries and extensions in the request."""
    issuer = await _load_issuer(ctx, view, effects.SIGN_CRL)
    entries = tuple(
        CrlEntry(_parse_serial(entry["serial_number"]), entry["revocation_time"], _extensions(entry["extensions"]))
        for entry in ctx.data["revoked_certs"]
    )
    if len({entry.serial for entry in entries}) < len(entries):
        raise InvalidArgument("revoked_certs contains a duplicate serial number", field="revoked_certs")
    return Response(data=await _sign(ctx, view, issuer, entries, _extensions(ctx.data["extensions"])))


async def _load_issuer(ctx: HandlerContext, view: StorageView, effect: Effect) -> Issuer:
    issuer_id, issuer = await records.resolve_issuer(view, ctx.fields["issuer"], "crl-signing")
    await effects.authorize_issuer(ctx, effect, await records.load_index(view), issuer_id)
    return issuer


async def _sign(
    ctx: HandlerContext,
    view: StorageView,
    issuer: Issuer,
    entries: tuple[CrlEntry, ...],
    extensions: tuple[EncodedExtension, ...] = (),
) -> dict[str, str]:
    """Sign the CRL and return the response data."""
    data, now = ctx.data, int(ctx.now.timestamp())
    if not data["next_update"]:
        raise InvalidArgument("next_update must be greater than 0", field="next_update")
    template = CrlTemplate(
        entries=entries,
        this_update=now,
        next_update=now + data["next_update"],
        number=data["crl_number"],
        base_number=data["delta_crl_base_number"],
        extensions=extensions,
    )
    signer = await load_signer(ctx, view, issuer)
    der = await signer.sign(sign_crl, template, issuer.certificate, issuer.revocation_algorithm)
    return {"crl": encoding.to_base64(der) if data["format"] == "der" else f"{encoding.pem(der, 'X509 CRL')}\n"}


def _merge_crls(texts: Sequence[str], issuer_der: bytes) -> tuple[tuple[CrlEntry, ...], int]:
    """Return the entries of PEM CRLs, and the number of serial numbers whose revocation times differ.

    As in Vault, entry extensions are dropped. Raise InvalidArgument unless the issuer's key signed every CRL.
    """
    public_key: Any = parse_certificate(issuer_der).public_key()
    times: dict[int, set[int]] = {}
    for _, block in (found for text in texts for found in encoding.blocks(text, "crls")):
        try:
            crl = load_pem_crl(block.encode())
            if not crl.is_signature_valid(public_key):
                raise InvalidArgument("crls contains a CRL that was not signed by the requested issuer", field="crls")
            for entry in crl:
                times.setdefault(entry.serial_number, set()).add(int(entry.revocation_date_utc.timestamp()))
        except (*encoding.PARSE_ERRORS, x509.InvalidVersion):
            raise InvalidArgument("crls contains a PEM block that is not a valid CRL", field="crls") from None
    entries = tuple(CrlEntry(serial, min(revoked)) for serial, revoked in times.items())
    return entries, sum(len(revoked) > 1 for revoked in times.values())


def _parse_serial(text: str) -> int:
    serial = encoding.read_serial(re.sub(r"[. ]", "", text))
    if not serial:
        raise InvalidArgument(
            "each serial_number in revoked_certs must be 1 to 20 bytes in hex, such as 7f:f7:89", field="revoked_certs"
        )
    return serial


def _extensions(requested: Sequence[Mapping[str, Any]]) -> tuple[EncodedExtension, ...]:
    oids = [extension["id"] for extension in requested]
    if len(set(oids)) < len(oids) or not _RESERVED.isdisjoint(oids):
        raise InvalidArgument(
            "extensions has a duplicate or reserved id: the authority key identifier, the CRL number and the delta CRL"
            " indicator are generated",
            field="extensions",
        )
    return tuple((extension["id"], extension["critical"], extension["value"]) for extension in requested)
