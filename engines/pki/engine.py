"""The PKI engine's paths, those of Vault's engine. Reading authorities, lists and certificates needs no token."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from holdfast.core.plugin import (
    Boolean,
    Field,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.contract import Handler
from holdfast.core.plugin.helpers.crypto.hsm import Hsm, NoHsm, destroy_leftover
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.names import PAGING
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.engines.pki import authorities, issuers, issuing, ocsp, reading, revoking, role, settings, tidying
from holdfast.engines.pki.acme import challenges
from holdfast.engines.pki.acme import paths as acme
from holdfast.engines.pki.issuing import ROLES
from holdfast.engines.pki.managed import renewal
from holdfast.engines.pki.managed.paths import managed_paths

_DEFAULT = Text("The issuer, by id or name.")
_CAPTURES = {
    "issuer": "An issuer's id or name; default for the default one.",
    "key": "A key's id or name.",
    "kind": "internal, exported or existing.",
    "role": "The name of the role.",
    "serial": "The certificate's serial number.",
    "request": "The request in base64.",
}


class PkiEngine:
    """Everything is in the view, or in the hardware security module of the nodes."""

    type = "pki"
    help = "Certificates (X.509): authorities, roles and revocation, with the meanings of Vault's engine."
    period_s = 30.0
    revokes_in_view = True

    def __init__(self, hsm: Hsm | None = None) -> None:
        self._hsm = hsm or NoHsm()
        self._planned: dict[str, bytes] = {}
        """See `managed/hsm_keys.py`."""

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            *_PUBLIC, *_CERTIFICATES, *managed_paths(self._hsm), *_AUTHORITIES, *_SETTINGS, *acme.paths(),
        )  # fmt: skip

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """See RevokesLeases."""
        await revoking.end_of_lease(context, view)

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """See Periodic."""
        return (
            await challenges.piece(context, view)
            or await renewal.piece(self._hsm, self._planned, context, view)
            or await tidying.piece(context, view)
            or await destroy_leftover(self._hsm, context, view)
        )


def _path(
    pattern: str, help_: str, *, public: bool = False, sudo: bool = False, **operations: OperationSpec
) -> PathSpec:
    return PathSpec(
        pattern,
        {Operation(name): spec for name, spec in operations.items()},
        help_,
        captures={name: text for name, text in _CAPTURES.items() if f"{{{name}" in pattern},
        unauthenticated=public,
        sudo=sudo,
    )


def _public(pattern: str, handler: Handler, help_: str) -> PathSpec:
    return _path(pattern, help_, public=True, read=OperationSpec(handler, help_))


def _update(handler: Handler, help_: str, members: Mapping[str, Field] | None = None) -> OperationSpec:
    return OperationSpec(handler, help_, members or {})


def _signing(handler: Handler, help_: str, members: Mapping[str, Field]) -> OperationSpec:
    return OperationSpec(handler, help_, members, in_turn=False)


async def _write_role(ctx: HandlerContext, view: StorageView) -> Response:
    """Make a role anew."""
    made = role.made(ctx.data)
    ROLES.save(ctx, view, made)
    return Response(data=role.shown(made))


async def _patch_role(ctx: HandlerContext, view: StorageView) -> Response:
    """Change what is sent, and leave the rest."""
    before = await ROLES.existing(ctx, view)
    made = role.made({name: getattr(before, name) for name in role.MEMBERS} | role.sent(ctx.data))
    ROLES.save(ctx, view, made)
    return Response(data=role.shown(made))


_PUBLIC = (
    _public("ca", reading.issuer_der, "The default issuer's certificate."),
    _public("ca/pem", reading.issuer_pem, "The same as text."),
    _public("ca_chain", reading.chain, "It and those above it."),
    _public("crl", reading.crl_der, "What it has revoked."),
    _public("crl/pem", reading.crl_pem, "The same as text."),
    _public("crl/delta", reading.delta_der, "What it has revoked since its latest whole list."),
    _public("crl/delta/pem", reading.delta_pem, "The same as text."),
    _public("cert/{serial}", reading.certificate, "A certificate; ca, ca_chain and crl stand for those."),
    _public("cert/{serial}/raw", reading.certificate_der, "A certificate as it is."),
    _public("cert/{serial}/raw/pem", reading.certificate_pem, "The same as text."),
    _public("issuer/{issuer}/json", reading.issuer_json, "An issuer's certificate and chain."),
    _public("issuer/{issuer}/der", reading.issuer_der, "An issuer's certificate."),
    _public("issuer/{issuer}/pem", reading.issuer_pem, "The same as text."),
    _public("issuer/{issuer}/crl", reading.crl_json, "What an issuer has revoked."),
    _public("issuer/{issuer}/crl/der", reading.crl_der, "The same as it is."),
    _public("issuer/{issuer}/crl/pem", reading.crl_pem, "The same as text."),
    _public("issuer/{issuer}/crl/delta", reading.delta_der, "What it has revoked since its latest whole list."),
    _public("issuer/{issuer}/crl/delta/der", reading.delta_der, "The same."),
    _public("issuer/{issuer}/crl/delta/pem", reading.delta_pem, "The same as text."),
    _path("issuers", "The issuers.", public=True, list=OperationSpec(issuers.list_issuers, "List the issuers.")),
    _public("ocsp/{request...}", ocsp.ask, "Whether a certificate counts (RFC 6960)."),
    _path(
        "ocsp",
        "Whether a certificate counts (RFC 6960).",
        public=True,
        update=OperationSpec(ocsp.ask, "Ask.", ocsp.REQUEST, in_turn=False, reads=True),
    ),
)

_ISSUE = _signing(issuing.issue, "Make a key and its certificate.", issuing.ISSUE)
_SIGN = _signing(issuing.sign_request, "Sign a request.", issuing.SIGN)
_VERBATIM = _signing(issuing.sign_verbatim, "Sign a request as it is.", issuing.SIGN_VERBATIM)

_CERTIFICATES = (
    _path("issue/{role}", "Makes keys and certificates.", update=_ISSUE),
    _path("issuer/{issuer}/issue/{role}", "The same by one issuer.", update=_ISSUE),
    _path("sign/{role}", "Signs requests.", update=_SIGN),
    _path("issuer/{issuer}/sign/{role}", "The same by one issuer.", update=_SIGN),
    _path("sign-verbatim", "Signs requests as they are.", update=_VERBATIM),
    _path("sign-verbatim/{role}", "The same for as long as a role says.", update=_VERBATIM),
    _path("issuer/{issuer}/sign-verbatim", "Signs requests as they are.", update=_VERBATIM),
    _path("issuer/{issuer}/sign-verbatim/{role}", "The same for as long as a role says.", update=_VERBATIM),
    _path("revoke", "Takes certificates back.", update=_signing(revoking.revoke, "Revoke one.", revoking.REVOKE)),
    _path(
        "revoke-with-key",
        "Takes certificates back from whoever has their key.",
        update=_signing(revoking.revoke_with_key, "Revoke one.", revoking.REVOKE_WITH_KEY),
    ),
    _path("certs", "The certificates.", list=OperationSpec(reading.certificates, "List serial numbers.", PAGING)),
    _path("certs/revoked", "Those revoked.", list=OperationSpec(revoking.list_revoked, "List serial numbers.")),
    *ROLES.record_paths(
        _update(_write_role, "Make it anew.", role.MEMBERS),
        "What may be signed, and for whom.",
        patch=_update(_patch_role, "Change it.", role.CHANGES),
    ),
)

_ROOT = _update(authorities.generate_root, "Make an authority that signs itself.", authorities.ROOT)
_REQUEST = _update(authorities.generate_request, "Make a key and a request.", authorities.REQUEST)
_INTERMEDIATE = _update(authorities.sign_intermediate, "Sign another authority.", authorities.INTERMEDIATE)
_BRING = _update(issuers.bring, "Bring certificates and keys.", issuers.BUNDLE)
_SIGNED = _update(issuers.bring, "Bring the certificate of a request.", issuers.SIGNED)

_AUTHORITIES = (
    _path("root/generate/{kind}", "Makes roots.", update=_ROOT),
    _path("root/rotate/{kind}", "Makes further roots.", update=_ROOT),
    _path("issuers/generate/root/{kind}", "Makes roots.", update=_ROOT),
    _path("root", "All issuers.", sudo=True, delete=_update(issuers.remove_all, "Delete all issuers and keys.")),
    _path("intermediate/generate/{kind}", "Makes requests for others to sign.", update=_REQUEST),
    _path("issuers/generate/intermediate/{kind}", "The same.", update=_REQUEST),
    _path(
        "intermediate/cross-sign",
        "Makes requests for the key of an issuer that is here.",
        update=_update(authorities.cross_sign, "Make a request.", authorities.REQUEST),
    ),
    _path("intermediate/set-signed", "Takes what others have signed.", update=_SIGNED),
    _path("issuers/import/cert", "Takes certificates.", update=_BRING),
    _path("issuers/import/bundle", "Takes certificates and keys.", update=_BRING),
    _path("config/ca", "Takes certificates and keys.", update=_BRING),
    _path("root/sign-intermediate", "Signs other authorities.", update=_INTERMEDIATE),
    _path("issuer/{issuer}/sign-intermediate", "The same by one issuer.", update=_INTERMEDIATE),
    _path("issuer/{issuer}/revoke", "Ends an issuer.", update=_update(revoking.revoke_issuer, "Revoke it.")),
    _path(
        "issuer/{issuer}",
        "An issuer and its settings.",
        read=OperationSpec(issuers.read, "Read it."),
        update=_update(issuers.change, "Change it.", issuers.CHANGES),
        patch=_update(issuers.change, "Change it.", issuers.CHANGES),
        delete=_update(issuers.remove, "Delete it; its key stays."),
    ),
    _path("keys", "The keys.", list=OperationSpec(issuers.list_keys, "List the keys.")),
    _path(
        "keys/generate/{kind}", "Makes keys.", update=_update(authorities.generate_key, "Make one.", authorities.KEY)
    ),
    _path("keys/import", "Takes keys.", update=_update(issuers.import_key, "Bring one.", issuers.KEY)),
    _path(
        "key/{key}",
        "A key, never itself.",
        read=OperationSpec(issuers.read_key, "Read what it is."),
        update=_update(issuers.rename_key, "Rename it.", {"key_name": issuers.NAME}),
        delete=_update(issuers.remove_key, "Delete it."),
    ),
)

_SETTINGS = (
    _path(
        "config/issuers",
        "The default issuer.",
        read=OperationSpec(issuers.read_defaults, "Read it."),
        update=_update(
            issuers.write_defaults,
            "Choose it.",
            {"default": _DEFAULT, "default_follows_latest_issuer": Boolean("Whether the newest one becomes it.")},
        ),
    ),
    _path(
        "root/replace",
        "Chooses the default issuer.",
        update=_update(
            issuers.write_defaults,
            "Choose it.",
            {
                "default": Text("The issuer, by id or name.", default="next"),
                "default_follows_latest_issuer": Boolean("Whether the newest one becomes it."),
            },
        ),
    ),
    _path(
        "config/keys",
        "The default key.",
        read=OperationSpec(issuers.read_default_key, "Read it."),
        update=_update(issuers.write_default_key, "Choose it.", {"default": Text("By id or name.", required=True)}),
    ),
    _path(
        "config/urls",
        "Where those who check certificates look.",
        read=OperationSpec(settings.read_urls, "Read it."),
        update=_update(settings.write_urls, "Change it.", settings.PLACES),
    ),
    _path(
        "config/crl",
        "How revocation lists are made.",
        read=OperationSpec(settings.read_crl, "Read it."),
        update=_update(settings.write_crl, "Change it.", settings.CRL),
    ),
    _path(
        "config/cluster",
        "The mount's address, for templates.",
        read=OperationSpec(settings.read_cluster, "Read it."),
        update=_update(settings.write_cluster, "Change it.", settings.CLUSTER),
    ),
    _path("crl/rotate", "Lists are always current.", read=OperationSpec(revoking.rotate, "There is nothing to do.")),
    _path("crl/rotate-delta", "The same.", read=OperationSpec(revoking.rotate, "There is nothing to do.")),
    _path("tidy", "Removes what has ended.", update=_update(tidying.begin, "Begin.", tidying.WHAT)),
    _path("tidy-cancel", "Stops that.", update=_update(tidying.cancel, "Stop.")),
    _path("tidy-status", "How far that is.", read=OperationSpec(tidying.status, "Read it.")),
    _path(
        "config/auto-tidy",
        "Whether that is done by itself.",
        read=OperationSpec(tidying.read_automatic, "Read it."),
        update=_update(tidying.write_automatic, "Change it.", tidying.AUTOMATIC),
    ),
)
