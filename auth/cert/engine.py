"""Roles, and logins with the client certificate of the connection. Names and meanings are Vault's.

config         see `Config`
roles/<name>   a role (`bindings.Role`), at `certs/<name>`
crls/, revoked/   see `lists.py`
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from cryptography import x509

from holdfast.auth.cert import bindings, lists
from holdfast.auth.cert.bindings import Role, Shown
from holdfast.auth.cert.revocation import Revoked, check_asked
from holdfast.auth.common.http_client import check_signed_url
from holdfast.auth.common.rejections import Refused, check_network, login_path
from holdfast.auth.common.roles import Roles
from holdfast.auth.common.settings import Settings
from holdfast.core.plugin import (
    Boolean,
    Field,
    HandlerContext,
    Login,
    PathSpec,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

TRIED_MAX = 256
"""How many roles a login that names none is tried with."""

SERVERS_MAX = 4

_REFUSED = "the client certificate is missing, or no role takes it"
_PEM_BYTES_MAX = 64 * 1024

_CONFIG: Mapping[str, Field] = {
    "disable_binding": Boolean("Whether others may renew a token than who holds the certificate.", default=False),
    "enable_identity_alias_metadata": Boolean(
        "Whether what the certificate says is kept with the identity, for policy templates.", default=False
    ),
}


def _names(help_: str) -> Texts:
    return Texts(f"{help_}, of which it must have one; * stands for anything.", default=None)


ROLE: Mapping[str, Field] = {
    "certificate": Text("An authority, or the one certificate itself, in PEM.", bytes_max=_PEM_BYTES_MAX, default=None),
    "allowed_names": _names("Common names, DNS names or e-mail addresses"),
    "allowed_common_names": _names("Common names"),
    "allowed_dns_sans": _names("DNS names"),
    "allowed_email_sans": _names("E-mail addresses"),
    "allowed_uri_sans": _names("URIs"),
    "allowed_organizational_units": _names("Organisational units"),
    "allowed_organizations": _names("Organisations"),
    "required_extensions": Texts("Extensions that it must have, as OID:VALUE; * stands for anything.", default=None),
    "allowed_metadata_extensions": Texts("Extensions that are kept with the token, by their OIDs.", default=None),
    "display_name": Text("What its tokens are called; the role's name when empty.", default=None),
    "ocsp_enabled": Boolean("Whether an OCSP server is asked at each login."),
    "ocsp_servers_override": Texts("The servers, in turn.", count_max=SERVERS_MAX, default=None),
    "ocsp_ca_certificates": Text(
        "Who may sign their answers beside the authority, in PEM.", bytes_max=_PEM_BYTES_MAX, default=None
    ),
    "ocsp_fail_open": Boolean("Whether somebody is let in when no server answers."),
    "ocsp_query_all_servers": Boolean("Whether all must say that the certificate is good."),
}
_LOGIN: Mapping[str, Field] = {"name": Text("The role; all are tried without it.")}


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """See _CONFIG."""

    format: int = 1
    disable_binding: bool = False
    enable_identity_alias_metadata: bool = False


class CertMethod:
    """See the module."""

    help = "Logins with client certificates."

    kind = "auth"

    period_s = 60.0

    type = "cert"

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            _SETTINGS.spec(),
            *_ROLES.paths(),
            *lists.LISTS.paths(),
            login_path(_REFUSED, _login, _LOGIN, "Logs in who holds a certificate."),
        )

    async def login_of_holder(
        self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView
    ) -> Login | None:
        """See RenewsHolders: who renews shows the certificate of the login, or one that has taken its place."""
        name, config = metadata.get("cert_name", ""), await _SETTINGS.load(view)
        role = await _ROLES.load(view, name)
        if role is None:
            return None
        if not config.disable_binding:
            try:
                shown = _shown(ctx)
                await _check(ctx, view, role, shown)
            except Refused:
                shown = None
            same = ("common_name", "authority_key_id")
            if shown is None or any(bindings.metadata(role, name, shown)[key] != metadata.get(key) for key in same):
                raise FailedPrecondition(
                    "the token is renewed with the client certificate that it came of, and the role takes that no more "
                    "or another one came: log in again"
                )
        return role.params.login("", metadata=metadata)

    async def authorities(self, view: StorageView) -> Sequence[str]:
        """See TakesCertificates."""
        found: dict[str, None] = {}
        for name in await _ROLES.names(view):
            role = await _ROLES.load(view, name)
            if role is not None:
                found.update((bindings.pem_of(one), None) for one in bindings.read(role.certificate, "certificate"))
        return tuple(found)

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """See Periodic."""
        return await lists.fetch_next(context, view, self.authorities)


def _shown(ctx: HandlerContext) -> Shown:
    if not ctx.certificates:
        raise Refused("the client has shown no certificate")
    return Shown(ctx.certificates)


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    shown, wanted = _shown(ctx), ctx.data["name"].lower()
    problem = "there is no such role" if wanted else "there are no roles"
    for name in (wanted,) if wanted else await _ROLES.names(view, TRIED_MAX):
        role = await _ROLES.load(view, name)
        if role is None:
            continue
        try:
            await _check(ctx, view, role, shown)
        except Revoked:
            raise
        except Refused as refused:
            problem = str(refused) if wanted else f"no role takes it; the last one, {name}, does not since: {refused}"
            continue
        said = bindings.metadata(role, name, shown)
        kept = (await _SETTINGS.load(view)).enable_identity_alias_metadata
        return role.params.login(
            shown.name, display_name=role.display_name or name, metadata=said, alias_metadata=said if kept else {}
        )
    raise Refused(problem)


async def _check(ctx: HandlerContext, view: StorageView, role: Role, shown: Shown) -> None:
    """Raise Refused unless a role takes a certificate, from here, now."""
    check_network(ctx, role.params)
    bindings.check(role, shown)
    anchors = bindings.read(role.certificate, "certificate")
    chain = tuple(bindings.chain_to(anchors, shown, ctx.now))
    await lists.check(view, bindings.complete_chain(chain, (*anchors, *shown.others)), ctx.now)
    if role.ocsp_enabled:
        if len(chain) < 2:
            raise Refused("no OCSP server can be asked without the certificate's authority: add it to the role's")
        trusted = tuple(_responders(role))
        servers, fail_open = role.ocsp_servers_override, role.ocsp_fail_open
        problem = await ctx.compute(
            check_asked, chain, servers, trusted, fail_open, role.ocsp_query_all_servers, ctx.now
        )
        if problem:
            raise Revoked(problem)


def _responders(role: Role) -> Sequence[x509.Certificate]:
    return bindings.read(role.ocsp_ca_certificates, "ocsp_ca_certificates") if role.ocsp_ca_certificates else ()


def _check_role(role: Role) -> Sequence[str]:
    if not role.certificate:
        raise InvalidArgument("certificate is missing: give an authority's, or the client's own", field="certificate")
    first, *others = bindings.read(role.certificate, "certificate")
    for wanted in role.required_extensions:
        if ":" not in wanted:
            raise InvalidArgument("required_extensions holds one that is not OID:VALUE", field="required_extensions")
    _responders(role)
    for url in role.ocsp_servers_override:
        check_signed_url(url, "ocsp_servers_override")
    if role.ocsp_enabled and not role.ocsp_servers_override:
        raise InvalidArgument(
            "ocsp_servers_override is missing: nodes ask the servers that the role names, and none that a certificate "
            "does",
            field="ocsp_servers_override",
        )
    if not bindings.is_authority(first) and not any(one.subject == first.issuer for one in (first, *others)):
        return (
            "clients can show this certificate only where a role names its authority, too: add that one's after it",
        )
    return ()


async def _made(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:  # noqa: ARG001
    return Config(**{name: ctx.data[name] for name in _CONFIG})


def _settings_shown(config: Config) -> dict[str, Any]:
    return {name: getattr(config, name) for name in _CONFIG}


_SETTINGS = Settings(
    Config, _CONFIG, _made, _settings_shown, help="What holds for every role.", default=Config(), stays=_settings_shown
)
_ROLES = Roles(Role, ROLE, _check_role, path="certs")
