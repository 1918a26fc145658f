"""The `kerberos` auth method: clients log in with a service ticket (SPNEGO, RFC 4559). The API is Vault's.

config          the service's keytab and the token parameters
config/ldap     the LDAP server for group lookups; without it, all users get the policies of config
groups/<name>   a group's policies
seen/<name>     a user's groups at the last login, used for token renewal
used/<...>      the replay cache

MIT Kerberos parses the client's token in a separate process: see `common/gssapi.py`.
"""

import dataclasses
import json
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from holdfast.auth.common.ldap_config import (
    DIRECTORY,
    diagnose_directory,
    directory_from_request,
    directory_response,
    rebuild_with_directory,
)
from holdfast.auth.common.ldap_mappings import LdapEntries
from holdfast.auth.common.ldap_renewal import account_facts, check_active, last_own_groups, record_groups, renew_login
from holdfast.auth.common.ldap_search import Directory, Person, look_up, try_directory
from holdfast.auth.common.policy_mappings import POLICIES, is_normalized, policies_of
from holdfast.auth.common.rejections import LoginRejected, check_network, login_path
from holdfast.auth.common.settings import Settings
from holdfast.common import gssapi
from holdfast.common.padded_base64 import decode_padded
from holdfast.core.plugin import (
    Base64,
    Boolean,
    Field,
    HandlerContext,
    Login,
    Operation,
    OperationSpec,
    PathSpec,
    Redacted,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams
from holdfast.core.plugin.helpers.trusted_certificates import check_trusted
from holdfast.core.plugin.helpers.unchecked_accounts import mark_unchecked
from holdfast.core.plugin.internal.accounts import Account
from holdfast.core.plugin.internal.inventory import Inventory, StoredObjects
from holdfast.core.plugin.internal.layout import CONFIGURATION, Layout, ObjectKind
from holdfast.core.plugin.internal.needs import LDAP3
from holdfast.core.plugin.internal.probes import Probe
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.request import RawBody
from holdfast.proto.errors import InvalidArgument, NotAttempted

TIMEOUT_S = 5.0

USED_S = 900
"""The minimum time in the replay cache, in seconds. It covers a clock skew of five minutes in either direction."""

_AT_ONCE = threading.BoundedSemaphore(2)
"""Limits concurrent verifications: each starts a process, and unauthenticated clients trigger them."""

_REJECTED = "the Kerberos ticket is missing, expired or for another service, or login is not allowed from this address"

_CONFIG: Mapping[str, Field] = {
    "keytab": Base64("Base64-encoded keytab with the service's key.", required=True, secret=True),
    "service_account": Text(
        "Service principal in the keytab, such as HTTP/vault.example.com@EXAMPLE.COM.", required=True
    ),
    "add_group_aliases": Boolean("Use the user's LDAP groups as aliases of external identity groups.", default=False),
    "remove_instance_name": Boolean(
        "Remove the instance from principal names, so that ada/admin logs in as ada.", default=False
    ),
    **TOKEN_FIELDS,
}
_LOGIN: Mapping[str, Field] = {
    "authorization": Text(
        '"Negotiate " followed by the base64-encoded SPNEGO token. HTTP clients send it as the Authorization header.',
        bytes_max=64 * 1024,
        secret=True,
    )
}


class Config(Redacted, frozen=True, kw_only=True):
    """The mount's configuration. realm: the service's realm. params: the token parameters of all users."""

    format: int = 1
    keytab: bytes
    service_account: str
    realm: str
    add_group_aliases: bool = False
    remove_instance_name: bool = False
    params: TokenParams = TokenParams()
    written_account: str = ""
    """service_account as it was written, which may be without the realm."""


class Groups(msgspec.Struct, frozen=True, kw_only=True):
    """The record at `config/ldap`: the LDAP server for group lookups.

    params: the token parameters. They apply only until `config` has been written, which then holds them.
    """

    format: int = 1
    directory: Directory
    params: TokenParams = TokenParams()


class _LdapSettings(Settings[Groups]):
    """`config/ldap`. Vault has the token parameters here, so this path and `config` share one set of them."""

    async def find(self, view: StorageView) -> Groups | None:
        """Return the stored LDAP configuration with the mount's current token parameters."""
        groups, config = await super().find(view), await _SETTINGS.find(view)
        return groups if groups is None or config is None else msgspec.structs.replace(groups, params=config.params)


class KerberosMethod:
    """The `kerberos` auth method."""

    help = "Authenticate with a Kerberos ticket."

    kind = "auth"

    period_s = 60.0
    work_folders = ("used",)

    type = "kerberos"
    layout = Layout(ObjectKind("group", "groups/"), rest=CONFIGURATION)
    attention = (check_trusted("config/ldap", Groups, lambda groups: groups.directory.certificate),)
    sole_routes = ("config", "config/ldap", "groups", "groups/{name...}")

    @property
    def connection_probe(self) -> Probe:
        """Tries the directory."""
        return _GROUPS.probe(lambda config, until: try_directory(config.directory, until))

    def paths(self) -> Sequence[PathSpec]:
        login = login_path(_REJECTED, _login, _LOGIN, "Log in with a Kerberos ticket.")
        challenge = OperationSpec(_challenge, "Respond with status 401, which starts an HTTP client's negotiation.")
        return (
            _SETTINGS.spec(),
            _GROUPS.spec(),
            *_GROUP_MAPPINGS.paths(),
            dataclasses.replace(login, operations={**login.operations, Operation.READ: challenge}),
        )

    async def account_of_login(self, metadata: Mapping[str, str], view: StorageView) -> Account:  # noqa: ARG002
        """Return the same for every login, because the mount has no users that could be deleted."""
        return Account(id="")

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """Re-evaluate a login with the user's last known LDAP groups."""
        name = metadata.get("user", "")
        config = await _SETTINGS.find(view)
        if config is None or metadata.get("realm") != config.realm:
            return None
        groups = await last_own_groups(view, name, metadata)
        return None if groups is None else await _login_of(view, config, name, groups)

    async def login_of_holder(
        self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView
    ) -> Login | None:
        """Re-evaluate a login for token renewal, with the user's current LDAP groups if the server can be searched."""
        config, name, known = await _SETTINGS.find(view), metadata.get("user", ""), await _GROUPS.find(view)
        if config is None or metadata.get("realm") != config.realm:  # the same name in another realm is another user
            return None
        directory = None if known is None else known.directory
        return await renew_login(ctx, view, name, directory, metadata, partial(_login_of, view, config, name))

    @property
    def inventory(self) -> Inventory:
        """The directory in which groups are looked up."""
        return Inventory(
            StoredObjects(
                "config/ldap",
                Groups,
                needs=lambda groups: [LDAP3] if groups.directory.url else [],
                rebuild=rebuild_with_directory,
            )
        )

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report problems of the stored LDAP configuration and mappings."""
        if (groups := await _GROUPS.find(view)) is not None:
            for finding in diagnose_directory("config/ldap", groups.directory):
                yield finding
        async for finding in _GROUP_MAPPINGS.diagnose(view):
            yield finding

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """Remove expired entries from the replay cache."""
        purge_time = context.purge_time
        if purge_time is None:
            return False
        names = await view.list("used", limit=_PAGE)
        ended = [name for name in names if int(name.partition("-")[0]) < purge_time.timestamp()]
        for name in ended:
            view.delete(f"used/{name}")
        return len(ended) == _PAGE


_PAGE = 1000


async def _challenge(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    body = b'{"errors":["authentication required"]}'
    return Response(
        raw=RawBody(
            status=401, content_type="application/json", body=body, headers=(("WWW-Authenticate", "Negotiate"),)
        )
    )


async def _is_case_sensitive(view: StorageView) -> bool:
    known = await _GROUPS.find(view)
    return known is not None and known.directory.case_sensitive_names


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    config = await _SETTINGS.load(view)
    check_network(ctx, config.params)
    scheme, _, text = ctx.data["authorization"].strip().partition(" ")
    try:
        token = decode_padded(text)
    except ValueError:
        token = b""
    if scheme.lower() != "negotiate" or not token:
        raise LoginRejected("the request contains no Kerberos ticket")
    said = await ctx.compute(verify_ticket, token, config.keytab, config.service_account)
    if said.problem:
        raise LoginRejected(f"the ticket is invalid: {said.problem}")
    name, _, realm = said.who.rpartition("@")
    if realm != config.realm:
        raise LoginRejected("the client principal belongs to another realm")
    name = (name.partition("/")[0] if config.remove_instance_name else name).lower()
    if not is_normalized(name) or "/" in name:
        raise LoginRejected("the principal has an instance or is not normalized: see remove_instance_name")
    await _use_up(ctx, view, said.known_by)
    person = await _look_up_user(ctx, view, name)
    check_active(ctx, person)
    groups = await record_groups(view, name, person, case_sensitive=await _is_case_sensitive(view))
    login = await _login_of(view, config, name, groups)
    # The principal is canonical, unless the directory says that it is a second name of another principal.
    alias = person.alias.lower() if person.alias.lower() in person.names else name
    others = tuple(other_name for other_name in person.names if other_name != alias)
    login = msgspec.structs.replace(login, alias=alias, other_aliases=others, known=account_facts(person))
    known = await _GROUPS.find(view)
    return login if known is not None and known.directory.searches else mark_unchecked(login, ctx.now)


async def _use_up(ctx: HandlerContext, view: StorageView, known_by: str) -> None:
    """Add a ticket to the cluster-wide replay cache. Raises LoginRejected for a replay."""
    expires_at = (int(ctx.now.timestamp()) // USED_S + 2) * USED_S  # entries last between one and two times USED_S
    for at in (expires_at - USED_S, expires_at, expires_at + USED_S):  # the last is for a clock that was ahead
        if await view.get(f"used/{at}-{known_by}") is not None:
            raise LoginRejected("the ticket is a replay: each can be used once")
    view.put(f"used/{expires_at}-{known_by}", b"")


async def _look_up_user(ctx: HandlerContext, view: StorageView, name: str) -> Person:
    """Look up a user in LDAP. Without an LDAP configuration the user has no groups."""
    known = await _GROUPS.find(view)
    if known is None:
        return Person(name, ())
    person: Person | None = await ctx.compute(look_up, known.directory, name)
    if person is None:
        raise LoginRejected("the LDAP server in config/ldap has no user with this name")
    return person


async def _login_of(view: StorageView, config: Config, name: str, groups: tuple[str, ...]) -> Login:
    policies = {*config.params.token_policies, *await policies_of(view, groups)}
    login = config.params.login(
        name, display_name=name, metadata={"user": name, "realm": config.realm}, case_insensitive=True
    )
    presented = groups if config.add_group_aliases else None
    return msgspec.structs.replace(login, policies=tuple(sorted(policies)), groups=presented)


class TicketVerification(msgspec.Struct, frozen=True):
    """The result of verifying a token. who: the client principal. known_by: the key in the replay cache. problem: why
    verification failed.
    """

    who: str = ""
    known_by: str = ""
    problem: str = ""


def verify_ticket(token: bytes, keytab: bytes, service: str) -> TicketVerification:
    """Verify a SPNEGO token in a subprocess. Blocks. Raises Unavailable."""
    request = json.dumps({"token": token.hex(), "keytab": keytab.hex(), "service": service})
    command = [sys.executable, "-I", "-S", gssapi.__file__]
    try:
        with _AT_ONCE:
            ended = subprocess.run(  # noqa: S603  (our own program)
                command,
                input=request,
                env={"KRB5_CONFIG": "/dev/null"},  # no KDC is contacted
                capture_output=True,
                text=True,
                timeout=TIMEOUT_S,
                check=True,
            )
        said = msgspec.json.decode(ended.stdout, type=TicketVerification)
    except (OSError, ValueError, subprocess.SubprocessError) as error:
        raise NotAttempted(f"the ticket verification process failed: {type(error).__name__}") from None
    if gssapi.LIBRARY in said.problem:
        raise NotAttempted(said.problem)
    return said


def principals_in(keytab: bytes) -> Sequence[str]:
    """List the principals in a keytab (MIT format 2). Raises InvalidArgument."""
    principals, at = [], 2
    try:
        if keytab[:2] != b"\x05\x02":
            raise ValueError
        while at < len(keytab):
            size = int.from_bytes(keytab[at : at + 4], "big", signed=True)
            entry, at = keytab[at + 4 : at + 4 + abs(size)], at + 4 + abs(size)
            if size > 0:
                count, texts, left = int.from_bytes(entry[:2], "big"), [], entry[2:]
                for _ in range(count + 1):  # the realm, and the parts of the name
                    length = int.from_bytes(left[:2], "big")
                    texts.append(left[2 : 2 + length].decode())
                    left = left[2 + length :]
                principals.append(f"{'/'.join(texts[1:])}@{texts[0]}")
    except ValueError:
        raise InvalidArgument("keytab is not a valid keytab: send the file in base64", field="keytab") from None
    return principals


async def _config_from_request(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:
    account = ctx.data["service_account"]
    held = [
        principal
        for principal in principals_in(ctx.data["keytab"])
        if account in (principal, principal.rpartition("@")[0])
    ]
    if not held:
        raise InvalidArgument("keytab contains no key for service_account", field="service_account")
    current = before or await _GROUPS.find(view)
    params = (TokenParams() if current is None else current.params).changed(ctx.data)
    return Config(
        keytab=ctx.data["keytab"],
        service_account=held[0],
        written_account=account,
        realm=held[0].rpartition("@")[2],
        params=params,
        add_group_aliases=bool(ctx.data["add_group_aliases"]),
        remove_instance_name=bool(ctx.data["remove_instance_name"]),
    )


def _config_response(config: Config) -> dict[str, Any]:
    flags = {name: getattr(config, name) for name in ("add_group_aliases", "remove_instance_name")}
    return {"service_account": config.written_account or config.service_account, **flags, **config.params.to_response()}


async def _directory(ctx: HandlerContext, view: StorageView, before: Groups | None) -> Groups:
    directory = directory_from_request(ctx, None if before is None else before.directory)
    config = await _SETTINGS.find(view)
    current = config or before
    params = (TokenParams() if current is None else current.params).changed(ctx.data)
    if config is not None:
        view.put("config", msgspec.msgpack.encode(msgspec.structs.replace(config, params=params)))
    return Groups(directory=directory, params=params)


_SETTINGS = Settings(
    Config,
    _CONFIG,
    _config_from_request,
    _config_response,
    help="Configure the service's keytab and the token parameters.",
)
_GROUPS = _LdapSettings(
    Groups,
    {**DIRECTORY, **TOKEN_FIELDS},
    _directory,
    lambda groups: {**directory_response(groups.directory), **groups.params.to_response()},
    help="Configure the LDAP server for group lookups, and the token parameters.",
    path="config/ldap",
    risks=lambda groups: groups.directory.risks(),
    merges=True,
)


_GROUP_MAPPINGS = LdapEntries("groups", POLICIES, "Assign policies to LDAP groups.", _is_case_sensitive, flattens=False)
