"""`radius`: people log in with the name and password that a RADIUS server knows (RFC 2865, PAP). Names and meanings are
Vault's.

config         where the server is, and what is shared with it
users/<name>   what somebody may do

The password goes to the server and is kept nowhere. The server must sign its answers with a Message-Authenticator
(RFC 3579): without one, whoever is in between can turn a refusal into a login (CVE-2024-3596).
"""

from __future__ import annotations

import io
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.auth.common.policy_mappings import NAME, POLICIES, Entries, is_plain, load, named
from holdfast.auth.common.rejections import Refused, check_network, logs_in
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
"""How often a request is sent: datagrams get lost."""

_REFUSED = "the user name or the password is wrong, or may not be used from here"

_SERVER: Mapping[str, Field] = {
    "host": Text("The server.", required=True, bytes_max=253),
    "port": Integer("Its port.", default=1812, minimum=1, maximum=65535),
    "secret": Text("What is shared with it; stays while host does.", secret=True),
    "read_timeout": Duration("How long to wait for an answer; 10 s at most.", default=5, maximum=10),
    "nas_identifier": Text("What this is called there.", bytes_max=253),
    "require_message_authenticator": Boolean(
        "Whether answers must be signed with one, as RFC 3579 has it.", default=True
    ),
    "nas_port": Integer("The port that logins are said to come from.", default=10, maximum=2**32 - 1),
}
_CONFIG: Mapping[str, Field] = {
    **_SERVER,
    "unregistered_user_policies": Policies("What those may do that have no entry in users."),
    **TOKEN_FIELDS,
}
_LOGIN: Mapping[str, Field] = {
    "username": Text("The name, where the path names nobody."),
    "password": Text("The password.", bytes_max=128, required=True, secret=True),
}


class Server(Redacted, frozen=True, kw_only=True):
    """See _SERVER."""

    host: str
    port: int = 1812
    secret: str
    read_timeout: int = 5
    nas_identifier: str = ""
    nas_port: int = 10
    require_message_authenticator: bool = True


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """params: of everybody's tokens."""

    format: int = 1
    server: Server
    unregistered: tuple[str, ...] = ()
    params: TokenParams = TokenParams()


class RadiusMethod:
    """See the module."""

    help = "Logins by name and password of a RADIUS server."

    kind = "auth"

    type = "radius"

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        login = OperationSpec(logs_in(_REFUSED, _login), "Log in.", _LOGIN, alias=_name, asks_outside=True)
        return (
            _SETTINGS.spec(),
            *Entries("users", POLICIES, "What people may do.").paths(),
            PathSpec("login", {Operation.UPDATE: login}, "Logs somebody in.", unauthenticated=True),
            PathSpec(
                "login/{name}",
                {Operation.UPDATE: login},
                "Logs somebody in.",
                captures=NAME,
                unauthenticated=True,
            ),
        )

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """See RenewsLogins: with the policies of now. The server is not asked, since nobody has the password."""
        config, name = await _SETTINGS.find(view), metadata.get("username", "")
        return None if config is None or not name else await _login_of(view, config, name)


def _name(ctx: HandlerContext) -> str:
    return named(ctx) if "name" in ctx.fields else ctx.data["username"].lower()


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    name, config = _name(ctx), await _SETTINGS.load(view)
    if not name:
        raise InvalidArgument("username is missing", field="username")
    if not is_plain(name) or "/" in name:
        raise Refused("the name is written in a way that only the server takes for it")
    check_network(ctx, config.params)
    alias = await ctx.compute(accepted, config.server, name, ctx.data["password"])
    if not alias:
        raise Refused("the RADIUS server does not accept this name and password")
    login = await _login_of(view, config, name)
    return msgspec.structs.replace(login, alias=alias, other_aliases=() if alias == name else (name,))


async def _login_of(view: StorageView, config: Config, name: str) -> Login:
    own = await load(view, f"users/{name}")
    policies = {*config.params.token_policies, *(config.unregistered if own is None else own.policies)}
    login = config.params.login(name, display_name=name, metadata={"username": name})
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
            "logins by RADIUS need a library: pip install 'holdfast-secrets[radius]' on every node"
        ) from None
    client = Client(
        server.host, authport=server.port, secret=server.secret.encode(), dict=Dictionary(io.StringIO(_ATTRIBUTES)),
        retries=ATTEMPTS, timeout=server.read_timeout / ATTEMPTS, enforce_ma=server.require_message_authenticator,
    )  # fmt: skip
    asked = client.CreateAuthPacket(code=packet.AccessRequest, User_Name=name, NAS_Port=server.nas_port)
    asked["User-Password"] = asked.PwCrypt(password)
    if server.nas_identifier:
        asked["NAS-Identifier"] = server.nas_identifier
    try:
        response = client.SendPacket(asked)
    except Timeout:
        raise Unavailable(
            "the RADIUS server gives no answer that counts: see host, port and secret, and that it signs its answers"
            " (Message-Authenticator)"
        ) from None
    except OSError as error:
        raise Unavailable(f"the RADIUS server cannot be asked: {type(error).__name__}") from None
    finally:
        client._CloseSocket()  # noqa: SLF001  (there is no other way)
    if response.code != packet.AccessAccept:
        return ""
    return str(response.get(_USER_NAME, [b""])[0].decode(errors="backslashreplace")).lower() or name


_USER_NAME = 1
"""The attribute's number, by which pyrad returns bytes."""


_ATTRIBUTES = """
ATTRIBUTE User-Name 1 string
ATTRIBUTE User-Password 2 octets
ATTRIBUTE NAS-Port 5 integer
ATTRIBUTE NAS-Identifier 32 string
"""


async def _made(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:  # noqa: ARG001
    given = {name: ctx.data[name] for name in _SERVER}
    if not given["secret"]:
        if before is None or before.server.host != given["host"]:
            raise InvalidArgument("secret is missing: send it whenever host changes", field="secret")
        given["secret"] = before.server.secret  # who changes something else need not know it
    if "root" in ctx.data["unregistered_user_policies"]:
        raise InvalidArgument("an auth method gives no token the policy root", field="unregistered_user_policies")
    params = (TokenParams() if before is None else before.params).changed(ctx.data)
    return Config(server=Server(**given), unregistered=ctx.data["unregistered_user_policies"], params=params)


def _stays(config: Config) -> dict[str, Any]:
    server = {name: getattr(config.server, name) for name in _SERVER if name != "secret"}
    return {**server, "unregistered_user_policies": config.unregistered}


def _shown(config: Config) -> dict[str, Any]:
    return {**_stays(config), "unregistered_user_policies": list(config.unregistered), **config.params.shown()}


_SETTINGS = Settings(
    Config, _CONFIG, _made, _shown, help="Where the server is, and what is shared with it.", stays=_stays
)
