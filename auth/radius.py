"""The `radius` auth method: a RADIUS server verifies the username and password (RFC 2865, PAP). The API is Vault's.

config         the server and the shared secret
users/<name>   a user's policies

Only with `reauthenticate_on_renewal` does a login store the password, in the entry of its token.

The server must sign its responses with a Message-Authenticator (RFC 3579): otherwise a man-in-the-middle can turn a
rejection into a login (CVE-2024-3596).
"""

import io
import math
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Annotated

import msgspec

from holdfast.auth.common.policy_mappings import (
    NAME,
    POLICIES,
    USER_OBJECTS,
    Entries,
    is_normalized,
    load,
    requested_name,
)
from holdfast.auth.common.rejections import LoginRejected, check_network, login_handler
from holdfast.auth.common.settings import Settings
from holdfast.common.network.resolver import LOOKUP_TIMEOUT_S, SERVER_NAMES
from holdfast.common.tls import describe_failure
from holdfast.core.outbound.attempts import Attempt, cap_timeout
from holdfast.core.outbound.destinations import Outcome, join_address
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    Integer,
    Login,
    Operation,
    OperationSpec,
    PathSpec,
    Redacted,
    StorageView,
    Text,
)
from holdfast.core.plugin.declared import Stored, Written, no_effect, parameters, response, updated
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.forms import Password, Policies
from holdfast.core.plugin.helpers.holder_credentials import PASSWORD
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams, root_risks
from holdfast.core.plugin.helpers.unchecked_accounts import mark_unchecked, mark_without_lookup
from holdfast.core.plugin.internal.accounts import Account
from holdfast.core.plugin.internal.inventory import Inventory
from holdfast.core.plugin.internal.layout import CONFIGURATION, Layout
from holdfast.core.plugin.internal.needs import Library
from holdfast.proto.errors import InvalidArgument, NotAttempted, Unreachable

ATTEMPTS = 2
"""The least number of times that an unanswered request is sent, because UDP datagrams can be lost."""

TIMEOUT_S_MAX = 90
"""The longest wait for the server. No request has a later deadline."""

_VAULT_TIMEOUT_S = 10
"""Vault's default read_timeout. A server that is silent for this long is reported as failing."""

_RESEND_S = 5
"""The longest delay that a lost datagram causes."""

_ATTRIBUTE_BYTES_MAX = 253

_SERVER = ":server"
"""The key of the only server to which that password may be sent."""

_REJECTED = "invalid username or password, or login is not allowed from this address"

_LOGIN: Mapping[str, Field] = {
    "username": Text("Username, if the path does not include it."),
    "password": Password("The user's password.", bytes_max=128, required=True),
}
_USERS = Entries("users", POLICIES, "Assign policies to a RADIUS user.")


class Server(Redacted, frozen=True, kw_only=True):
    """The RADIUS server."""

    host: Annotated[str, Text("Host name or IP address of the RADIUS server.", required=True, bytes_max=253)]
    port: Annotated[int, Integer("UDP port of the RADIUS server.", maximum=65535)] = 1812
    secret: Annotated[str, Password("RADIUS shared secret. An update may omit it unless host changes.")] = ""
    read_timeout: Annotated[
        int, Duration("Timeout for the server's response, within the deadline of the login request.")
    ] = 5
    dial_timeout: Annotated[int, Duration(no_effect("RADIUS uses UDP, so only read_timeout applies"))] = 10
    nas_identifier: Annotated[str, Text("NAS-Identifier attribute to send with each request.", bytes_max=253)] = ""
    nas_port: Annotated[int, Integer("NAS-Port attribute to send with each request.", maximum=2**32 - 1)] = 10
    require_message_authenticator: Annotated[
        bool, Boolean("Require a Message-Authenticator (RFC 3579) in responses.")
    ] = True

    @property
    def endpoint(self) -> str:
        """Identifies the server that accepted a stored password."""
        return f"{self.host.lower()}:{self.port}"


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """The mount's configuration. params: the token parameters of all users."""

    format: int = 1
    server: Server
    unregistered: Annotated[
        tuple[str, ...],
        Policies("Policies for users who have no entry in users/.", as_written=True, if_empty=IfEmpty.NOTHING),
        Stored(parameter="unregistered_user_policies"),
    ] = ()
    reauthenticate_on_renewal: Annotated[
        bool,
        Boolean("Store each login's password, and renew its token only if the server still accepts it, as Vault does."),
        Stored(omit_empty=True),
    ] = False
    written: Written = ()
    params: TokenParams = TokenParams()


class RadiusMethod:
    """The `radius` auth method."""

    help = "Authenticate with a username and password that a RADIUS server verifies."

    kind = "auth"

    type = "radius"
    layout = Layout(USER_OBJECTS, rest=CONFIGURATION)
    sole_routes = ("config", "users", "users/{name}")

    def paths(self) -> Sequence[PathSpec]:
        login = OperationSpec(
            login_handler(_REJECTED, _login), "Log in and receive a token.", _LOGIN, alias=_name, calls_external=True
        )
        return (
            _SETTINGS.spec(),
            *_USERS.paths(),
            PathSpec(
                "login", {Operation.UPDATE: login}, "Log in with a RADIUS username and password.", unauthenticated=True
            ),
            PathSpec(
                "login/{name}",
                {Operation.UPDATE: login},
                "Log in with a RADIUS username and password.",
                captures=NAME,
                unauthenticated=True,
            ),
        )

    @property
    def inventory(self) -> Inventory:
        """The RADIUS library."""
        return Inventory(needs=[Library("pyrad", "radius")])

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report policies that no login can get."""
        for finding in await _SETTINGS.diagnose(view):
            yield finding
        async for finding in _USERS.diagnose(view):
            yield finding

    async def account_of_login(self, metadata: Mapping[str, str], view: StorageView) -> Account:
        """Return a login's user."""
        return await _USERS.load_account(view, metadata.get("username", ""))

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """Re-evaluate a login with the user's current mapping."""
        config = await _SETTINGS.find(view)
        name = metadata.get("username", "")
        return None if config is None or not name else await _login_of(view, config, name)

    async def login_of_holder(
        self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView
    ) -> Login | None:
        """Re-evaluate a login for token renewal. Only `reauthenticate_on_renewal` makes it contact the server."""
        config = await _SETTINGS.find(view)
        name = metadata.get("username", "")
        if config is None or not name:
            return None
        if not config.reauthenticate_on_renewal:
            return mark_without_lookup(await _login_of(view, config, name), ctx.now)
        if metadata.get(_SERVER) != config.server.endpoint:
            return None  # the token has no password for this server
        # No fallback: an unsigned rejection and an unanswered second factor both look like an outage.
        if not await ctx.compute(accepted, config.server, name, metadata[PASSWORD]):
            return None
        return await _login_of(view, config, name)


def _name(ctx: HandlerContext) -> str:
    return requested_name(ctx) if "name" in ctx.fields else ctx.data["username"].lower()


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    name, config = _name(ctx), await _SETTINGS.load(view)
    if not name:
        raise InvalidArgument("username is missing", field="username")
    if not is_normalized(name) or "/" in name:
        raise LoginRejected("the username is not normalized, or contains a slash")
    if len(name.encode()) > _ATTRIBUTE_BYTES_MAX:
        raise LoginRejected("the username is too long for RADIUS")
    check_network(ctx, config.params)
    alias = await ctx.compute(accepted, config.server, name, ctx.data["password"])
    if not alias:
        raise LoginRejected("the RADIUS server rejected the username or password")
    login = await _login_of(view, config, name)
    login = msgspec.structs.replace(login, alias_metadata={}) if ctx.vault_mode else login
    if config.reauthenticate_on_renewal:
        known = {PASSWORD: ctx.data["password"], _SERVER: config.server.endpoint}
        login = msgspec.structs.replace(login, known=known)
    else:
        login = mark_unchecked(login, ctx.now)
    return msgspec.structs.replace(login, alias=alias, other_aliases=() if alias == name else (name,))


async def _login_of(view: StorageView, config: Config, name: str) -> Login:
    own = await load(view, f"users/{name}")
    policies = {*config.params.token_policies, *(config.unregistered if own is None else own.policies)}
    login = config.params.login(name, display_name=name, metadata={"username": name}, case_insensitive=True)
    return msgspec.structs.replace(login, policies=tuple(sorted(policies)))


def accepted(server: Server, name: str, password: str) -> str:
    """Authenticate a user. Returns the canonical name: the response's User-Name if it has one, or else `name`; "" for a
    rejection. Blocks. Raises Unavailable."""
    try:
        from pyrad import packet
        from pyrad.client import Client, Timeout
        from pyrad.dictionary import Dictionary
    except ImportError:
        raise NotAttempted(
            "RADIUS logins need an optional library: pip install 'holdfast-secrets[radius]' on every node"
        ) from None

    def classify(error: Exception) -> Outcome:
        if isinstance(error, Timeout):
            return Outcome.TIMED_OUT
        return Outcome.FAILED if isinstance(error, OSError) else Outcome.ABANDONED

    timeout_s = min(server.read_timeout or _VAULT_TIMEOUT_S, TIMEOUT_S_MAX)
    client = Client(
        server.host,
        authport=server.port or 1812,
        secret=server.secret.encode(),
        dict=Dictionary(io.StringIO(_ATTRIBUTES)),
        enforce_ma=server.require_message_authenticator,
    )
    request = client.CreateAuthPacket(code=packet.AccessRequest, User_Name=name, NAS_Port=server.nas_port)
    request["User-Password"] = request.PwCrypt(password)
    if server.nas_identifier:
        request["NAS-Identifier"] = server.nas_identifier
    try:
        with Attempt(join_address(server.host, client.authport), classify, min(timeout_s, _VAULT_TIMEOUT_S)) as attempt:
            resolved = SERVER_NAMES.resolve(server.host, verified=False, timeout_s=cap_timeout(LOOKUP_TIMEOUT_S))
            client.server = resolved.addresses[0]  # a second server could ask the user for a second factor again
            wait_s = cap_timeout(timeout_s)
            client.retries = max(ATTEMPTS, math.ceil(wait_s / _RESEND_S))
            client.timeout = wait_s / client.retries
            attempt.may_wait_for_user = True
            response = client.SendPacket(request)
    except Timeout:
        raise Unreachable(
            "the RADIUS server sent no valid response: check host, port and secret, and that it signs its"
            " responses (Message-Authenticator)"
        ) from None
    except OSError as error:
        raise Unreachable(f"the RADIUS server cannot be reached: {describe_failure(error)}") from None
    finally:
        client._CloseSocket()  # noqa: SLF001  (there is no other way)
    if response.code != packet.AccessAccept:
        return ""
    return str(response.get(_USER_NAME, [b""])[0].decode(errors="backslashreplace")).lower() or name


_USER_NAME = 1
"""The number of the RADIUS User-Name attribute. pyrad returns raw bytes for an attribute requested by number."""


_ATTRIBUTES = """
ATTRIBUTE User-Name 1 string
ATTRIBUTE User-Password 2 octets
ATTRIBUTE NAS-Port 5 integer
ATTRIBUTE NAS-Identifier 32 string
"""


async def _config_from_request(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:  # noqa: ARG001
    data = {**ctx.data, "host": ctx.data["host"] and ctx.data["host"].lower(), "secret": ctx.data["secret"] or None}
    if before is None and ctx.vault_api and data["read_timeout"] is None:
        data["read_timeout"] = _VAULT_TIMEOUT_S
    server = updated(Server if before is None else before.server, data)
    if not data["secret"] and (before is None or before.server.host.lower() != server.host.lower()):
        raise InvalidArgument("secret is missing: send it whenever host changes", field="secret")
    params = (TokenParams() if before is None else before.params).changed(data)
    return updated(before or Config, data, server=server, params=params)


_SETTINGS = Settings(
    Config,
    {**parameters(Server), **parameters(Config), **TOKEN_FIELDS},
    _config_from_request,
    lambda config: response(config.server) | response(config) | config.params.to_response(),
    help="Configure the RADIUS server and the shared secret.",
    merges=True,
    risks=lambda config: root_risks("unregistered_user_policies", config.unregistered),
)
