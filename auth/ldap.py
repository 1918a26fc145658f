"""The `ldap` auth method: users log in with their LDAP username and password (RFC 4511). The API is Vault's.

config            the LDAP server, and how to search it for users and groups (`Config`)
users/<name>      a user's additional policies and groups
groups/<name>     a group's policies
seen/<name>       a user's groups at the last login, used for token renewal
ids/<name>        the directory's ID of the account that those groups are of

The password is sent to the LDAP server and never stored. An unknown user gets the same error as a wrong password.
The entity alias and the lockout use the entry's canonical name, whichever of its names the user typed.
"""

from collections.abc import AsyncIterator, Mapping, Sequence
from functools import partial
from typing import Annotated, Any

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
from holdfast.auth.common.ldap_search import (
    Directory,
    Person,
    authenticate_user,
    canonical_name,
    set_bind_password,
    try_directory,
)
from holdfast.auth.common.policy_mappings import (
    NAME,
    POLICIES,
    USER_OBJECTS,
    WITH_GROUPS,
    Entry,
    is_normalized,
    load,
    load_seen,
    policies_of,
    requested_name,
)
from holdfast.auth.common.rejections import LoginRejected, check_network, login_handler
from holdfast.auth.common.settings import Settings
from holdfast.common import insecure
from holdfast.common.random_text import random_text
from holdfast.core.plugin import (
    HandlerContext,
    Login,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    SideEffect,
    StorageView,
    Text,
)
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, Subject, check_records
from holdfast.core.plugin.declared import parameters, response, updated
from holdfast.core.plugin.diagnostics import Finding, risk_findings
from holdfast.core.plugin.external_state import ExternalState, RotatedRecords
from holdfast.core.plugin.forms import Password, contained
from holdfast.core.plugin.helpers.credentials import intents
from holdfast.core.plugin.helpers.credentials.root_settings import NO_SCHEDULED_ROTATION, DisableRotation
from holdfast.core.plugin.helpers.ldap import VAULT_DEFAULTS
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams
from holdfast.core.plugin.helpers.trusted_certificates import check_trusted
from holdfast.core.plugin.helpers.unchecked_accounts import mark_unchecked
from holdfast.core.plugin.internal.accounts import Account
from holdfast.core.plugin.internal.inventory import Inventory, StoredObjects
from holdfast.core.plugin.internal.layout import CONFIGURATION, Layout, ObjectKind
from holdfast.core.plugin.internal.needs import LDAP3
from holdfast.core.plugin.internal.probes import Probe
from holdfast.core.plugin.presentation import PASSWORD_POLICY, ROTATION_FIELDS, EnginePresentation
from holdfast.core.plugin.records import save
from holdfast.core.plugin.side_effects import Deadline, SideEffectContext, Threads
from holdfast.proto.errors import FailedPrecondition

_REJECTED = "invalid username or password, or login is not allowed from this address"

_USER_ENTRY = "ldap_user_entry"
"""The key under which a login stores the user's canonical name (in `Login.known`).

The `users/` policy mapping of that name then applies too, even if the user logged in under another name.
"""

_PASSWORD_LENGTH = 64

_LOGIN = {"password": Password("The user's password in the directory.", bytes_max=1024, required=True)}


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """The mount's configuration. params: the token parameters of all users."""

    format: int = 1
    directory: Directory
    params: TokenParams = TokenParams()
    password_policy: Annotated[
        str, Text("Password policy for the password that config/rotate-root generates.", refers_to=PASSWORD_POLICY)
    ] = ""
    rotation_url: Annotated[str, Text("LDAP server URL for config/rotate-root, if it differs from url.")] = ""
    disable_automated_rotation: DisableRotation = False

    @property
    def rotation_directory(self) -> Directory:
        """The server at which the password of binddn is changed."""
        return msgspec.structs.replace(self.directory, url=self.rotation_url or self.directory.url)

    def risks(self) -> list[insecure.Risk]:
        """Return the insecure settings."""
        of_rotation = self.rotation_directory.risks() if self.directory.has_account else ()
        return list(dict.fromkeys((*self.directory.risks(), *of_rotation)))


def _inspect_rotation(_context: AttentionContext, _name: str, config: Config) -> list[Item]:
    if not config.directory.next_bindpass:
        return []
    subject = Subject.singleton(Kind.ROOT_CREDENTIAL, "config")
    return [Item(subject, Reason.NOT_ROTATED, detail="the rotation is unfinished: repeat config/rotate-root")]


class LdapMethod:
    """The `ldap` auth method."""

    help = "Authenticate with an LDAP username and password."

    kind = "auth"

    type = "ldap"
    layout = Layout(USER_OBJECTS, ObjectKind("group", "groups/"), rest=CONFIGURATION)
    presentation = EnginePresentation(response_fields=ROTATION_FIELDS, main_list="users")
    attention = (
        check_trusted("config", Config, lambda config: config.directory.certificate),
        check_records("config", Config, _inspect_rotation),
    )
    sole_routes = ("config", "config/rotate-root", "groups", "groups/{name...}", "users", "users/{name...}")

    def __init__(self) -> None:
        self._threads = Threads()
        bindpass = RotatedRecords(
            path="config",
            record_type=Config,
            subject=lambda _name, _config: Subject.singleton(Kind.ROOT_CREDENTIAL, "config"),
            password=lambda config: config.directory.bindpass,
            pending=lambda config: config.directory.next_bindpass,
            account=lambda config: config.directory.binddn,
            adopt=_adopt_passwords,
            verify=self._verify,
        )
        self.external_state = ExternalState(rotated=(bindpass,))

    async def _verify(self, config: Config, until: Deadline) -> None:
        if config.directory.next_bindpass:
            await self._find_working(config, until)
        else:
            await self._threads(try_directory, config.directory, until)

    async def _find_working(self, config: Config, until: Deadline) -> str:
        async def log_in(password: str, until: Deadline) -> None:
            await self._threads(try_directory, _with_passwords(config, bindpass=password).directory, until)

        directory = config.directory
        return await intents.find_working_password(log_in, directory.bindpass, directory.next_bindpass, until)

    @property
    def connection_probe(self) -> Probe:
        """Tries the directory."""
        return _SETTINGS.probe(lambda config, until: try_directory(config.directory, until))

    def paths(self) -> Sequence[PathSpec]:
        return (
            _SETTINGS.spec(),
            PathSpec(
                "config/rotate-root",
                {
                    Operation.UPDATE: OperationSpec(
                        self._rotate_root, "Replace bindpass. The new one is never returned."
                    )
                },
                "Rotate the password of binddn.",
            ),
            *_USER_MAPPINGS.paths(),
            *_GROUP_MAPPINGS.paths(),
            PathSpec(
                "login/{name}",
                {
                    Operation.UPDATE: OperationSpec(
                        _log_in,
                        "Log in and receive a token.",
                        _LOGIN,
                        alias=requested_name,
                        canonical_alias=_canonical_alias,
                        calls_external=True,
                    )
                },
                "Log in with an LDAP username and password.",
                captures=NAME,
                unauthenticated=True,
            ),
        )

    async def account_of_login(self, metadata: Mapping[str, str], view: StorageView) -> Account:
        """Return a login's user, who can have a mapping under both the typed name and the directory's."""
        names = {metadata.get("username", ""), metadata.get(_USER_ENTRY, "")}
        times = [(await _USER_MAPPINGS.load_account(view, name)).created for name in names]
        return Account(id="", created=max(times))

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """Re-evaluate a login with the user's last known LDAP groups."""
        name = metadata.get("username", "")
        config = await _SETTINGS.find(view)
        groups = await last_own_groups(view, name.lower(), metadata)
        return None if config is None or groups is None else await _login_of(view, config, name, groups, metadata)

    async def login_of_holder(
        self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView
    ) -> Login | None:
        """Re-evaluate a login for token renewal, with the user's current LDAP groups if the server can be searched."""
        name, config = metadata.get("username", ""), await _SETTINGS.find(view)
        if config is None:
            return None
        build_login = partial(_login_of, view, config, name, renewal_data=metadata)
        login = await renew_login(ctx, view, name.lower(), config.directory, metadata, build_login)
        if login is None:
            return None
        are_groups_inferred = await load_seen(view, name.lower()) is None  # see `imported_groups`
        return msgspec.structs.replace(login, groups=None) if are_groups_inferred else login

    @property
    def inventory(self) -> Inventory:
        """The configuration, and the LDAP library."""
        return Inventory(StoredObjects("config", Config, rebuild=rebuild_with_directory), needs=[LDAP3])

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report problems of the stored configuration and mappings."""
        if (config := await _SETTINGS.find(view)) is not None:
            of_rotation = [risk for risk in config.risks() if risk not in config.directory.risks()]
            for finding in (*diagnose_directory("config", config.directory), *risk_findings("config", of_rotation)):
                yield finding
        for mappings in (_USER_MAPPINGS, _GROUP_MAPPINGS):
            async for finding in mappings.diagnose(view):
                yield finding

    async def _rotate_root(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Store a new password beside the current one, and set it. Searches try both until it is confirmed.

        A rotation that finds an unconfirmed password sets that one again, because it may already be in effect.
        One that a restore brought back is only tested.
        """
        config = await _SETTINGS.load(view)
        if not config.directory.has_account:
            raise FailedPrecondition("there is no password to rotate: write binddn and bindpass to config")
        if config.directory.next_bindpass and await intents.is_restored(view, "config"):

            async def store(view: StorageView, working: str) -> None:
                if await _SETTINGS.find(view) == config:
                    save(view, "config", _with_passwords(config, bindpass=working, next_bindpass=""))

            return Response(act=intents.end_restored_rotation(partial(self._find_working, config), store))
        password = config.directory.next_bindpass or (
            await ctx.make_password(config.password_policy)
            if config.password_policy
            else random_text(_PASSWORD_LENGTH, ctx.random_bytes)
        )
        pending = _with_passwords(config, next_bindpass=password)
        save(view, "config", pending)
        await intents.mark_current(view, "config")

        async def do(context: SideEffectContext) -> None:
            await self._threads(set_bind_password, pending.rotation_directory, context.until)

        async def record(view: StorageView) -> None:
            stored = await _SETTINGS.find(view)
            if stored is not None and stored.directory.next_bindpass == password:
                save(view, "config", _with_passwords(stored, bindpass=password, next_bindpass=""))

        async def discard_intent(view: StorageView) -> None:
            if await _SETTINGS.find(view) == pending:
                save(view, "config", config)

        return Response(act=SideEffect(do=do, record=record, forget=discard_intent))


async def _adopt_passwords(
    _ctx: HandlerContext, view: StorageView, _name: str, stored: Config | None, newer: Config
) -> None:
    passwords = {"bindpass": newer.directory.bindpass, "next_bindpass": newer.directory.next_bindpass}
    save(view, "config", _with_passwords(stored or newer, **passwords))
    if newer.directory.next_bindpass:
        intents.mark_restored(view, "config")


def _with_passwords(config: Config, **passwords: str) -> Config:
    return msgspec.structs.replace(config, directory=msgspec.structs.replace(config.directory, **passwords))


async def _is_case_sensitive(view: StorageView) -> bool:
    config = await _SETTINGS.find(view)
    return config is not None and config.directory.case_sensitive_names


async def _canonical_alias(ctx: HandlerContext, view: StorageView) -> str:
    """Return the user's canonical name, under which failed logins are counted for the lockout, or "" if it is unknown.

    The LDAP server is not queried if the login will be rejected anyway, because of its user name or client address.
    """
    name, config = requested_name(ctx), await _SETTINGS.find(view)
    if config is None or not config.directory.searches or not is_normalized(name):
        return ""
    if not contained(ctx.remote_address, config.params.token_bound_cidrs):
        return ""
    return await ctx.compute(canonical_name, config.directory, name)


async def _log_in(ctx: HandlerContext, view: StorageView) -> Response:
    result = await login_handler(_REJECTED, _login)(ctx, view)
    return msgspec.structs.replace(result, data={}) if ctx.vault_api else result


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    name, config = requested_name(ctx), await _SETTINGS.load(view)
    if not is_normalized(name):
        raise LoginRejected(
            "the username is not normalized: it has extra spaces, compatibility characters or control characters"
        )
    check_network(ctx, config.params)
    typed_name = ctx.fields["name"]
    person: Person | None = await ctx.compute(authenticate_user, config.directory, typed_name, ctx.data["password"])
    if person is None:
        raise LoginRejected("the LDAP server rejected the username or password")
    if person.problem:
        raise LoginRejected(person.problem)
    check_active(ctx, person)
    alias, renewal_data = person.alias.lower() or name, account_facts(person)
    case_sensitive = config.directory.case_sensitive_names
    if alias in person.names:
        renewal_data[_USER_ENTRY] = (case_sensitive and person.alias) or alias
    if config.directory.aliases_by_username:
        alias = name
    others = tuple(
        other_name for other_name in dict.fromkeys((person.alias, *person.names)) if other_name and other_name != alias
    )
    groups = await record_groups(view, name, person, case_sensitive=case_sensitive)
    login = await _login_of(view, config, typed_name if case_sensitive else name, groups, renewal_data)
    if ctx.vault_api:
        vault_names = {"name": login.alias, "rawUsername": typed_name, "effectiveUsername": alias}
        of_alias = vault_names if ctx.vault_mode else login.metadata  # stored policy templates read it
        renewal_data |= login.metadata  # a renewal needs the name under users/, not the typed one
        login = msgspec.structs.replace(
            login, alias_metadata=of_alias, display_name=typed_name, metadata={"username": typed_name}
        )
    login = msgspec.structs.replace(login, alias=alias, other_aliases=others, known=renewal_data)
    return login if config.directory.searches else mark_unchecked(login, ctx.now)


async def _login_of(
    view: StorageView, config: Config, name: str, groups: Sequence[str], renewal_data: Mapping[str, str]
) -> Login:
    users = dict.fromkeys((name, renewal_data.get(_USER_ENTRY, name)))
    own = [await load(view, f"users/{user}") or Entry() for user in users]
    every = tuple(dict.fromkeys((*groups, *(group for entry in own for group in entry.groups))))
    policies = {*config.params.token_policies, *(policy for entry in own for policy in entry.policies)}
    policies |= await policies_of(view, every)
    login = config.params.login(name, display_name=name, metadata={"username": name}, case_insensitive=True)
    return msgspec.structs.replace(login, policies=tuple(sorted(policies)), groups=every)


def _config_response(config: Config) -> dict[str, Any]:
    data = {**NO_SCHEDULED_ROTATION, **response(config), **directory_response(config.directory)}
    return data | config.params.to_response()


async def _config_from_request(ctx: HandlerContext, _view: StorageView, before: Config | None) -> Config:
    adds_server = before is not None and ctx.data["rotation_url"] not in (None, "", before.rotation_url)
    directory = directory_from_request(ctx, before.directory if before else None, adds_server=adds_server)
    params = (TokenParams() if before is None else before.params).changed(ctx.data)
    config = updated(before or Config, ctx.data, directory=directory, params=params)
    config.rotation_directory.check()
    return config


_SETTINGS = Settings(
    Config,
    {**DIRECTORY, **parameters(Config), **TOKEN_FIELDS},
    _config_from_request,
    _config_response,
    risks=Config.risks,
    help="Configure the LDAP server and the searches for users and groups.",
    merges=True,
    vault_default=lambda: Config(directory=Directory(dereference_aliases="never", **VAULT_DEFAULTS)),
)


_USER_MAPPINGS = LdapEntries(
    "users",
    WITH_GROUPS,
    "Assign policies and groups to a user, in addition to the user's LDAP groups.",
    _is_case_sensitive,
    flattens=True,
)


_GROUP_MAPPINGS = LdapEntries("groups", POLICIES, "Assign policies to LDAP groups.", _is_case_sensitive, flattens=True)
