"""The `radius` auth method: a RADIUS server verifies the username and password (RFC 2865, PAP). The API is Vault's.

config         the server and the shared secret
users/<name>   a user's policies

The password is sent to the server and never stored. The server must sign its responses with a Message-Authenticator
(RFC 3579): otherwise a man-in-the-middle can turn a rejection into a login (CVE-2024-3596).
"""

from __future__ import annotations

import io
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.auth.common.policy_mappings import NAME, POLICIES, Entries, is_normalized, load, requested_name
from holdfast.auth.common.rejections import LoginRejected, check_network, login_handler
from holdfast.auth.common.settings import Settings
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    Integer,
    Login,
    Operation,
    OperationSpec,
    PathSpec,
    Redacted,
    StorageView,
    Text,
)
from holdfast.core.plugin.forms import Policies
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams
from holdfast.proto.errors import InvalidArgument, Unavailable

ATTEMPTS = 2
"""How many times a request is sent, because UDP datagrams can be lost."""

_REFUSED = "invalid username or password, or login is not allowed from this address"

_SERVER: Mapping[str, Field] = {
    "host": Text("Host name or IP address of the RADIUS server.", required=True, bytes_max=253),
    "port": Integer("UDP port of the RADIUS server.", default=1812, minimum=1, maximum=65535),
    "secret": Text("RADIUS shared secret. An update may omit it unless host changes.", secret=True),
    "read_timeout": Duration("Timeout for the server's response, at most 10 seconds.", default=5, maximum=10),
    "nas_identifier": Text("NAS-Identifier attribute to send with each request.", bytes_max=253),
    "require_message_authenticator": Boolean("Require a Message-Authenticator (RFC 3579) in responses.", default=True),
    "nas_port": Integer("NAS-Port attribute to send with each request.", default=10, maximum=2**32 - 1),
}
_CONFIG: Mapping[str, Field] = {
    **_SERVER,
    "unregistered_user_policies": Policies("Policies for users who have no entry in users/."),
    **TOKEN_FIELDS,
}
_LOGIN: Mapping[str, Field] = {
    "username": Text("Username, if the path does not include it."),
    "password": Text("The user's password.", bytes_max=128, required=True, secret=True),
}


class Server(Redacted, frozen=True, kw_only=True):
    """The RADIUS server. `_SERVER` describes the fields."""

    host: str
    port: int = 1812
    secret: str
    read_timeout: int = 5
    nas_identifier: str = ""
    nas_port: int = 10
    require_message_authenticator: bool = True


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """The mount's configuration. params: the token parameters of all users."""

    format: int = 1
    server: Server
    unregistered: tuple[str, ...] = ()
    params: TokenParams = TokenParams()


class RadiusMethod:
    """The `radius` auth method."""

    help = "Authenticate with a username and password that a RADIUS server verifies."

    kind = "auth"

    type = "radius"
    sole_routes = ("config", "users", "users/{name}")

    def paths(self) -> Sequence[PathSpec]:
        login = OperationSpec(
            login_handler(_REFUSED, _login), "Log in and receive a token.", _LOGIN, alias=_name, asks_outside=True
        )
        return (
            _SETTINGS.spec(),
            *Entries("users", POLICIES, "Assign policies to a RADIUS user.").paths(),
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

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """Re-evaluate a login for token renewal. The server is not contacted, because the password is not stored."""
        config, name = await _SETTINGS.find(view), metadata.get("username", "")
        return None if config is None or not name else await _login_of(view, config, name)


def _name(ctx: HandlerContext) -> str:
    return requested_name(ctx) if "name" in ctx.fields else ctx.data["username"].lower()


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    name, config = _name(ctx), await _SETTINGS.load(view)
    if not name:
        raise InvalidArgument("username is missing", field="username")
    if not is_normalized(name) or "/" in name:
        raise LoginRejected("the username is not normalized, or contains a slash")
    check_network(ctx, config.params)
    alias = await ctx.compute(accepted, config.server, name, ctx.data["password"])
    if not alias:
        raise LoginRejected("the RADIUS server rejected the username or password")
    login = await _login_of(view, config, name)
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
        raise Unavailable(
            "RADIUS logins need an optional library: pip install 'holdfast-secrets[radius]' on every node"
        ) from None
    client = Client(
        server.host,
        authport=server.port,
        secret=server.secret.encode(),
        dict=Dictionary(io.StringIO(_ATTRIBUTES)),
        retries=ATTEMPTS,
        timeout=server.read_timeout / ATTEMPTS,
        enforce_ma=server.require_message_authenticator,
    )
    request = client.CreateAuthPacket(code=packet.AccessRequest, User_Name=name, NAS_Port=server.nas_port)
    request["User-Password"] = request.PwCrypt(password)
    if server.nas_identifier:
        request["NAS-Identifier"] = server.nas_identifier
    try:
        response = client.SendPacket(request)
    except Timeout:
        raise Unavailable(
            "the RADIUS server sent no valid response: check host, port and secret, and that it signs its"
            " responses (Message-Authenticator)"
        ) from None
    except OSError as error:
        raise Unavailable(f"the RADIUS server cannot be reached: {type(error).__name__}") from None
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
    fields = {name: ctx.data[name] for name in _SERVER}
    if not fields["secret"]:
        if before is None or before.server.host != fields["host"]:
            raise InvalidArgument("secret is missing: send it whenever host changes", field="secret")
        fields["secret"] = before.server.secret  # an update of other parameters does not need the secret
    if "root" in ctx.data["unregistered_user_policies"]:
        raise InvalidArgument("an auth method cannot grant the root policy", field="unregistered_user_policies")
    params = (TokenParams() if before is None else before.params).changed(ctx.data)
    return Config(server=Server(**fields), unregistered=ctx.data["unregistered_user_policies"], params=params)


def _stays(config: Config) -> dict[str, Any]:
    server = {name: getattr(config.server, name) for name in _SERVER if name != "secret"}
    return {**server, "unregistered_user_policies": config.unregistered}


def _config_response(config: Config) -> dict[str, Any]:
    return {**_stays(config), "unregistered_user_policies": list(config.unregistered), **config.params.to_response()}


_SETTINGS = Settings(
    Config,
    _CONFIG,
    _config_from_request,
    _config_response,
    help="Configure the RADIUS server and the shared secret.",
    stays=_stays,
)
