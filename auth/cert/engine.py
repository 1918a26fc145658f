"""The roles and logins of the `cert` auth method, which uses the connection's client certificate. The API is Vault's.

config            the mount's settings (`Config`)
roles/<name>      a role (`bindings.Role`), at `certs/<name>`
crls/, revoked/   CRLs (`crls.py`)
"""

import contextlib
import hashlib
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from typing import Annotated, Any

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from holdfast.auth.cert import bindings, chains
from holdfast.auth.cert import crls as lists
from holdfast.auth.cert.bindings import ClientCertificate, Role
from holdfast.auth.cert.ocsp_check import OcspCheck
from holdfast.auth.cert.revocation import Revoked
from holdfast.auth.common.http_client import check_http_url, is_http_url
from holdfast.auth.common.rejections import LoginRejected, check_network, login_path
from holdfast.auth.common.roles import Roles
from holdfast.auth.common.settings import Settings
from holdfast.common import insecure
from holdfast.common.migration.notes import UNUSABLE_CA
from holdfast.core.plugin import (
    Boolean,
    Field,
    HandlerContext,
    Integer,
    Login,
    PathSpec,
    StorageView,
    Text,
)
from holdfast.core.plugin.declared import no_effect, parameters, response, updated
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.helpers.trusted_certificates import check_trusted
from holdfast.core.plugin.internal.accounts import Account
from holdfast.core.plugin.internal.inventory import Inventory, StoredObjects
from holdfast.core.plugin.internal.layout import CONFIGURATION, Layout, ObjectKind
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.presentation import EnginePresentation, unmasked
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

TRIED_MAX = 256
"""How many roles are tried for a login that names no role."""

_REJECTED = "the client certificate is missing, or no role accepts it"
_ISSUER = "certificate_issuer"
"""Recorded with a token: the name of the client certificate's CA, as hexadecimal DER."""
_KEY = "certificate_key"
"""Recorded with a token: the SHA-256 of the client certificate's public key."""
_CONSTRAINTS = "role_constraints"
"""Recorded with a token: a digest of the role's settings that decide which certificates it accepts."""

_LOGIN: Mapping[str, Field] = {"name": Text("Name of the role to log in with. By default all roles are tried.")}


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """The mount's configuration."""

    format: int = 1
    disable_binding: Annotated[
        bool, Boolean("Allow token renewal without the client certificate that was used to log in.", null_value=False)
    ] = False
    enable_identity_alias_metadata: Annotated[
        bool, Boolean("Copy the certificate's metadata to the entity alias, for use in policy templates.")
    ] = False
    enable_metadata_on_failures: Annotated[
        bool, Boolean(no_effect("the node's log has the reason for a failed login"))
    ] = False
    ocsp_cache_size: Annotated[int, Integer(no_effect("OCSP responses are not cached"))] = 0
    role_cache_size: Annotated[int, Integer(no_effect("roles share the node's cache"), minimum=-1)] = 0


class CertMethod:
    """The `cert` auth method."""

    help = "Authenticate with a TLS client certificate."

    kind = "auth"

    attention = (check_trusted("roles/", Role, lambda role: role.certificate, "certs/"), lists.CHECK)
    period_s = 60.0

    type = "cert"
    layout = Layout(
        ObjectKind("role", "roles/", "certs/"),
        ObjectKind("crl", "crls/", parts=("revoked/", "unverified/", "dropped/")),
        rest=CONFIGURATION,
    )
    presentation = EnginePresentation(
        response_fields=(*unmasked("cdp", label="CRL distribution point"), *unmasked("serials"))
    )
    sole_routes = ("certs", "certs/{role}", "config", "crls", "crls/{name}")

    def paths(self) -> Sequence[PathSpec]:
        return (
            _SETTINGS.spec(),
            *_ROLES.paths(),
            *lists.LISTS.paths(),
            lists.import_path(),
            login_path(_REJECTED, _login, _LOGIN, "Log in with the connection's client certificate."),
        )

    async def login_role(self, ctx: HandlerContext, view: StorageView) -> str:
        """Return the role that a login names, or the first that trusts its certificate. Revocation is not checked."""
        if name := ctx.data.get("name"):
            return str(name)
        try:
            presented = _client_certificate(ctx)
        except LoginRejected:
            return ""
        for name in await _ROLES.names(view, TRIED_MAX):
            if (role := await _ROLES.load(view, name)) is not None:
                with contextlib.suppress(LoginRejected):
                    check_network(ctx, role.params)
                    bindings.check(role, presented)
                    bindings.chain_to(bindings.read(role.certificate, "certificate"), presented, ctx.now)
                    return name
        return ""

    async def account_of_login(self, metadata: Mapping[str, str], view: StorageView) -> Account:
        """Return a login's role."""
        return await _ROLES.load_account(view, metadata.get("cert_name", ""))

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """Re-evaluate a login without its certificate. Any change of the role's constraints therefore rejects it."""
        role = await _ROLES.load(view, metadata.get("cert_name", ""))
        if role is None or metadata.get(_CONSTRAINTS) != _constraints_digest(role):
            return None
        return None if await _is_revoked(view, role, metadata) else role.params.login("", metadata=metadata)

    async def login_of_holder(
        self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView
    ) -> Login | None:
        """Re-evaluate a login for token renewal.

        The client must present a certificate with the same common name and authority key ID as at login, and with the
        same key if the node forbids insecure settings. With disable_binding it need not present one; the serial number
        recorded at login is checked against the CRLs instead.
        """
        name, config = metadata.get("cert_name", ""), await _SETTINGS.load(view)
        role = await _ROLES.load(view, name)
        if role is None:
            return None
        if config.disable_binding:
            if await _is_revoked(view, role, metadata):
                raise FailedPrecondition(
                    "the client certificate that was used to log in was revoked: log in again with a new certificate"
                )
        else:
            try:
                presented = _client_certificate(ctx)
                await _check(ctx, view, name, role, presented)
            except LoginRejected:
                presented = None
            if presented is None or not _is_same_holder(role, presented, metadata):
                raise FailedPrecondition(
                    "renewal requires the client certificate that was used to log in, but it is missing,"
                    " different or no longer accepted by the role: log in again"
                )
        return role.params.login("", metadata=metadata)

    @property
    def inventory(self) -> Inventory:
        """The roles."""
        return Inventory(StoredObjects("certs/", Role, stored_at="roles/"))

    def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report stored roles that would fail validation, or cause a warning, if they were written now."""
        return _ROLES.diagnose(view)

    async def authorities(self, view: StorageView) -> Sequence[str]:
        """Return the PEM certificates of all roles."""
        pems: dict[str, None] = {}
        for name in await _ROLES.names(view):
            role = await _ROLES.load(view, name)
            if role is not None:
                pems.update(
                    (bindings.pem_of(certificate), None)
                    for certificate in bindings.read(role.certificate, "certificate")
                )
        return tuple(pems)

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """Refresh one CRL that is due."""
        return await lists.fetch_next(context, view, self.authorities)


async def _is_revoked(view: StorageView, role: Role, recorded: Mapping[str, str]) -> bool:
    """Return whether a CRL lists the certificate of a login that recorded this metadata."""
    issuer = bytes.fromhex(recorded.get(_ISSUER, ""))
    key_id = bytes.fromhex(recorded["authority_key_id"].replace(":", ""))
    anchors = bindings.read(role.certificate, "certificate")
    return await lists.lists_serial(view, int(recorded["serial_number"]), issuer, key_id, anchors)


def _constraints_digest(role: Role) -> str:
    constraints = (
        role.certificate,
        role.allowed_names,
        role.allowed_common_names,
        role.allowed_dns_sans,
        role.allowed_email_sans,
        role.allowed_uri_sans,
        role.allowed_organizational_units,
        role.allowed_organizations,
        role.required_extensions,
    )
    return hashlib.sha256(msgspec.json.encode(constraints)).hexdigest()[:32]


def _is_same_holder(role: Role, presented: ClientCertificate, recorded: Mapping[str, str]) -> bool:
    """Return whether a certificate may renew the token of a login that recorded this metadata."""
    same = ["common_name", "authority_key_id"]
    if insecure.is_forbidden():
        same.append(_KEY if _KEY in recorded else "serial_number")  # an imported or old token lacks the key
    current = {**bindings.metadata(role, "", presented), _KEY: _key_digest(presented)}
    return all(current[name] == recorded.get(name) for name in same)


def _key_digest(presented: ClientCertificate) -> str:
    key = presented.certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return hashlib.sha256(key).hexdigest()


def _client_certificate(ctx: HandlerContext) -> ClientCertificate:
    if not ctx.certificates:
        raise LoginRejected("the client presented no certificate")
    return ClientCertificate(ctx.certificates)


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    presented, wanted = _client_certificate(ctx), ctx.data["name"].lower()
    problem = "the role does not exist" if wanted else "no roles exist"
    for name in (wanted,) if wanted else await _ROLES.names(view, TRIED_MAX):
        role = await _ROLES.load(view, name)
        if role is None:
            continue
        try:
            await _check(ctx, view, name, role, presented)
        except Revoked:
            raise
        except LoginRejected as rejected:
            problem = (
                str(rejected)
                if wanted
                else f"no role accepts the certificate; the last role tried, {name}, rejected it: {rejected}"
            )
            continue
        said = bindings.metadata(role, name, presented)
        kept = (await _SETTINGS.load(view)).enable_identity_alias_metadata
        return role.params.login(
            presented.name,
            display_name=role.display_name or name,
            metadata=said,
            renewal_data={
                _ISSUER: presented.certificate.issuer.public_bytes().hex(),
                _KEY: _key_digest(presented),
                _CONSTRAINTS: _constraints_digest(role),
            },
            alias_metadata=said if kept else {},
            case_insensitive="/" not in presented.name,  # the path of a URI, such as a SPIFFE ID, is case-sensitive
        )
    raise LoginRejected(problem)


async def _check(ctx: HandlerContext, view: StorageView, name: str, role: Role, presented: ClientCertificate) -> None:
    """Raise LoginRejected unless the role accepts the client's address and certificate, and the certificate is not
    revoked."""
    check_network(ctx, role.params)
    bindings.check(role, presented)
    anchors = bindings.read(role.certificate, "certificate")
    verified = bindings.chain_to(anchors, presented, ctx.now)
    chain = tuple(bindings.complete_chain(verified, (*anchors, *presented.others)))
    await lists.check(view, chain, anchors, ctx.now)
    if role.ocsp_enabled:
        if len(chain) < 2:
            raise LoginRejected("OCSP needs the certificate's CA: add it to the role's certificate")
        check = OcspCheck(
            ctx=ctx,
            role_name=name,
            servers=role.ocsp_servers_override,
            responders=tuple(_responders(role)),
            fails_open=role.ocsp_fail_open,
            queries_all_servers=role.ocsp_query_all_servers,
            max_age_s=role.ocsp_this_update_max_age,
        )
        await check.run(chain)


def _responders(role: Role) -> Sequence[x509.Certificate]:
    try:
        return bindings.read(role.ocsp_ca_certificates, "ocsp_ca_certificates")
    except InvalidArgument:
        return ()


def _ocsp_risks(role: Role) -> Iterator[insecure.Risk]:
    """Yield the OCSP settings that Vault accepts although they cannot work. Raises InvalidArgument for others."""
    if role.ocsp_ca_certificates and not _responders(role):
        yield insecure.Risk(
            "ocsp_ca_certificates", "ocsp_ca_certificates has no certificate, so it is ignored", "send it as PEM"
        )
    urls = [check_http_url(url, "ocsp_servers_override") for url in role.ocsp_servers_override if is_http_url(url)]
    if len(urls) < len(role.ocsp_servers_override):
        problem = "an entry of ocsp_servers_override is not an HTTP URL, so it counts as an unreachable server"
        yield insecure.Risk("ocsp_servers_override", problem, "begin it with http:// or https://")


def _check_role(role: Role) -> Sequence[str]:
    if not role.certificate:
        raise InvalidArgument(
            "certificate is missing: provide a CA certificate or the client's own", field="certificate"
        )
    first, *others = bindings.read(role.certificate, "certificate")
    warnings = insecure.accept((*bindings.pattern_risks(role), *_ocsp_risks(role)))
    if not chains.is_authority(first) and not any(
        certificate.subject == first.issuer for certificate in (first, *others)
    ):
        warnings += ("the role lacks this certificate's CA, which verifies CRLs and OCSP responses: append the CA",)
    elif chains.is_authority(first):
        defects = map(chains.find_defect, filter(chains.is_authority, (first, *others)))
        warnings += tuple(f"{UNUSABLE_CA}, because {why}: replace it" for why in defects if why)
    return warnings


async def _config_from_request(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:  # noqa: ARG001
    return updated(before or Config, ctx.data)


class _CertRoles(Roles[Role]):
    def __init__(self) -> None:
        super().__init__(Role, {}, _check_role, path="certs", aliases={"token_ttl": "lease"})

    async def to_response(self, ctx: HandlerContext, view: StorageView, record: Role) -> dict[str, Any]:
        data = await super().to_response(ctx, view, record)
        return data | {"display_name": record.display_name or self.named(ctx)} if ctx.vault_api else data


_SETTINGS = Settings(
    Config,
    parameters(Config),
    _config_from_request,
    response,
    help="Configure the settings that apply to all roles.",
    default=Config(),
    merges=True,
)
_ROLES = _CertRoles()
