"""One-time SSH passwords (OTPs). `vault-ssh-helper` on the server verifies a password, which consumes it.

otp/<hash>   the password's user and server (`Password`), stored until it is used or its lease expires
"""

import hashlib
import ipaddress
import uuid
from collections.abc import AsyncIterator, Mapping
from typing import Annotated, Any

import msgspec

from holdfast.core.plugin import (
    MALFORMED,
    Field,
    HandlerContext,
    IfEmpty,
    Integer,
    NewLease,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.bad_records import undecodable
from holdfast.core.plugin.declared import Written, parameters, updated
from holdfast.core.plugin.forms import Networks, contained
from holdfast.core.plugin.internal.merging import ChangedObject, Histories, Merge, MergeRule, Step
from holdfast.core.plugin.records import find
from holdfast.engines.ssh import zero_address
from holdfast.engines.ssh.role import CA_ROLE_FIELDS, CommaList, allows_all, check_literals
from holdfast.proto.errors import InvalidArgument

ECHO, ECHOED = "verify-echo-request", "verify-echo-response"
"""The request and response with which `vault-ssh-helper -verify-only` tests its connection."""

_PORT = 22

CREDENTIAL: Mapping[str, Field] = {
    "ip": Text("The server's IP address.", required=True),
    "username": Text("The user name on the server. Defaults to the role's default_user."),
}
VERIFY = {"otp": Text("The one-time password.", required=True, secret=True)}
LOOKUP = {"ip": Text("The server's IP address.", required=True)}
IMPORTED_LEASE: Mapping[str, Field] = {
    **VERIFY,
    "ip": Text("The server's IP address; empty if the password has been used."),
    "username": Text("The user name on the server."),
    "role_name": Text("The name of the role."),
}


class PasswordRole(msgspec.Struct, frozen=True, kw_only=True, tag="otp"):
    """A stored OTP role."""

    format: int = 1
    allowed_users: Annotated[tuple[str, ...], CA_ROLE_FIELDS["allowed_users"]] = ()
    default_user: Annotated[str, CA_ROLE_FIELDS["default_user"]] = ""
    cidr_list: Annotated[
        tuple[str, ...],
        CommaList(
            "The networks of the servers for which passwords may be generated.",
            items=Networks("", if_empty=IfEmpty.NOTHING),
            if_empty=IfEmpty.NOTHING,
        ),
    ] = ()
    exclude_cidr_list: Annotated[
        tuple[str, ...],
        CommaList(
            "Networks to exclude from cidr_list.",
            items=Networks("", if_empty=IfEmpty.NOTHING),
            if_empty=IfEmpty.EVERYTHING,
        ),
    ] = ()
    port: Annotated[
        int, Integer("The SSH port, which is returned to the client with the password.", maximum=65_535)
    ] = _PORT
    written: Written = ()

    def serves(self, ip: str) -> bool:
        """Return whether the role allows passwords for the server at `ip`."""
        host = f"[{ip}]:0"
        return (
            bool(self.cidr_list)
            and contained(host, self.cidr_list)
            and not (self.exclude_cidr_list and contained(host, self.exclude_cidr_list))
        )


OTP_ROLE_FIELDS: Mapping[str, Field] = parameters(PasswordRole, replaces=True)


class Password(msgspec.Struct, frozen=True, kw_only=True):
    """The server, user and role of an unused one-time password."""

    format: int = 1
    ip: str
    username: str
    role_name: str


def otp_role_from_request(data: Mapping[str, Any]) -> PasswordRole:
    """Build an OTP role from request parameters. Raise InvalidArgument if they are invalid."""
    if not data["default_user"]:
        raise InvalidArgument("default_user is missing: an OTP role requires it", field="default_user")
    return updated(PasswordRole, {**data, "port": data["port"] or _PORT})


def check_otp_patterns(role: PasswordRole) -> None:
    """Raise InvalidArgument if the role contains a glob or template. OTP roles support neither."""
    check_literals("allowed_users", role.allowed_users)
    check_literals("default_user", [role.default_user])


async def password(ctx: HandlerContext, view: StorageView, role: PasswordRole) -> Response:
    """Generate a one-time password that expires with its lease."""
    ip, username = address(ctx.data["ip"]), ctx.data["username"] or role.default_user
    if not role.serves(ip) and ctx.fields["role"] not in await zero_address.load_roles(view):
        raise InvalidArgument("IP does not belong to role: see cidr_list and exclude_cidr_list", field="ip")
    if username != role.default_user and not allows_all(role.allowed_users) and username not in role.allowed_users:
        raise InvalidArgument("the role does not allow this username", field="username")
    key = str(uuid.UUID(bytes=ctx.random_bytes(16), version=4))
    record = Password(ip=ip, username=username, role_name=ctx.fields["role"])
    view.put(_path(key), msgspec.msgpack.encode(record))
    data = {"ip": ip, "key": key, "key_type": "otp", "port": role.port, "username": username}
    return Response(data=data, lease=NewLease(renewable=False, private={"otp": _path(key)}))


async def verify(ctx: HandlerContext, view: StorageView) -> Response:
    """Consume a one-time password, and return its server, role and user."""
    if ctx.data["otp"] == ECHO:
        return Response(data={"message": ECHOED})
    path = _path(ctx.data["otp"])
    record = await view.get(path)
    if record is None:
        raise InvalidArgument("OTP not found: the password is unknown, already used or expired", field="otp")
    try:
        otp = msgspec.msgpack.decode(record, type=Password)
    except MALFORMED:
        raise undecodable("a one-time password's record", record) from None
    view.delete(path)
    return Response(data={"ip": otp.ip, "role_name": otp.role_name, "username": otp.username})


def import_password(data: Mapping[str, Any], view: StorageView) -> Mapping[str, Any]:
    """Store the password of an imported lease, unless it has been used. Return the lease's private data."""
    if data["ip"]:
        record = Password(ip=address(data["ip"]), username=data["username"], role_name=data["role_name"])
        view.put(_path(data["otp"]), msgspec.msgpack.encode(record))
    return {"otp": _path(data["otp"])}


def address(text: str) -> str:
    """Normalize an IP address. Raise InvalidArgument if it is invalid."""
    try:
        return str(ipaddress.ip_address(text.strip()))
    except ValueError:
        raise InvalidArgument("ip must be an IP address", field="ip") from None


def _path(key: str) -> str:
    return f"otp/{hashlib.sha256(key.encode(errors='surrogatepass')).hexdigest()}"


async def _split_used(histories: Histories) -> AsyncIterator[ChangedObject]:
    for path in filter(histories.is_deleted, histories.changed):
        if otp := await find(histories.serving, path, Password):
            yield ChangedObject(name=path, path=f"creds/{otp.role_name}", records={path: None})


async def _delete_used(merge: Merge) -> None:
    otp = await find(merge.serving, merge.name, Password)
    if otp and merge.propose(Step.RETIRE, f"the one-time password for {otp.username}@{otp.ip} was used, or has ended"):
        merge.serving.delete(merge.name)


USED_PASSWORDS = MergeRule(kind="otp", owned=("otp/",), split=_split_used, merge=_delete_used, after_failover=False)
"""Deletes the passwords that a snapshot revives."""
