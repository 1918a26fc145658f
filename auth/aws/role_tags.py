"""Role tags, which restrict what a role grants to one instance. The format is Vault's.

An operator creates a tag here and attaches it to the instance. Tags are signed, so permission to edit EC2 tags does not
allow privilege escalation.

denied/<hash>   a revoked tag, at `roletag-denylist`
"""

import base64
import hashlib
import hmac
import re
from collections.abc import Mapping, Sequence
from functools import partial

import msgspec

from holdfast.auth.aws.role import Role
from holdfast.auth.common.rejections import LoginRejected
from holdfast.auth.common.roles import Roles
from holdfast.common.padded_base64 import decode_padded
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.forms import Policies
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.plugin.internal.error_kinds import UNDECODABLE
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.presentation import CREATES_ONLY
from holdfast.core.plugin.records import find
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

TAG_CHARS_MAX = 255
"""AWS's length limit for a tag value."""

DENIED_MAX = 1000

MEMBERS: Mapping[str, Field] = {
    "instance_id": Text("ID of the only instance that can use the tag."),
    "policies": Policies(
        "Subset of the role's policies to grant. Defaults to all of them.", default=None, if_empty=IfEmpty.NOTHING
    ),
    "max_ttl": Duration("Maximum TTL of tokens that are issued with the tag.", default=0),
    "allow_instance_migration": Boolean(
        "Allow a restarted instance to log in without its nonce. The role must allow this too.", default=False
    ),
    "disallow_reauthentication": Boolean("Allow the instance to log in only once.", default=False),
}


class Tag(msgspec.Struct, frozen=True, kw_only=True):
    """A role tag. `MEMBERS` describes the fields. policies: None for all of the role's."""

    role: str
    instance_id: str = ""
    policies: tuple[str, ...] | None = None
    max_ttl: int = 0
    allow_instance_migration: bool = False
    disallow_reauthentication: bool = False

    def value(self, key: str, nonce: bytes) -> str:
        """Return the tag value, signed with the role's key. Raises InvalidArgument."""
        if any(":" in part or "," in part or "//" in part for part in (self.instance_id, *(self.policies or ()))):
            raise InvalidArgument(
                "policies and instance_id in a role tag must not contain a colon, a comma or //", field="policies"
            )
        parts = [
            "v1",
            base64.b64encode(nonce).decode(),
            f"r={self.role}",
            f"d={_text(self.disallow_reauthentication)}",
            f"m={_text(self.allow_instance_migration)}",
        ]
        parts += [] if self.policies is None else [f"p={','.join(self.policies)}"]
        parts += [f"i={self.instance_id}"] if self.instance_id else []
        parts += [f"t={self.max_ttl}"] if self.max_ttl else []
        value = _signed(":".join(parts), key)
        if len(value) > TAG_CHARS_MAX:
            raise InvalidArgument(
                f"the tag would exceed AWS's limit of {TAG_CHARS_MAX} characters: list fewer policies",
                field="policies",
            )
        return value


def read(value: str, key: str) -> Tag:
    """Verify and parse a tag value. Raises LoginRejected."""
    said, _, _ = value.rpartition(":")
    if not hmac.compare_digest(_signed(said, key).encode(), value.encode(errors="surrogatepass")):
        raise LoginRejected("the instance's role tag is missing or was not created for this role")
    return _parse(value)


def _parse(value: str) -> Tag:
    fields = dict(part.split("=", 1) for part in value.split(":")[2:-1])
    return Tag(
        role=fields["r"],
        instance_id=fields.get("i", ""),
        max_ttl=int(fields.get("t", 0)),
        policies=tuple(filter(None, fields["p"].split(","))) if "p" in fields else None,
        allow_instance_migration=fields["m"] == "true",
        disallow_reauthentication=fields["d"] == "true",
    )


async def apply_role_tag(view: StorageView, role: Role, instance_id: str, value: str) -> Role:
    """Return the role as restricted by an instance's tag, or unchanged if it uses no tags. Raises LoginRejected."""
    if not role.role_tag:
        return role
    tag = read(value, role.tag_key)
    await _check_taken(view, value)
    if tag.instance_id not in ("", instance_id):
        raise LoginRejected("the role tag is for another instance")
    policies = role.params.token_policies if tag.policies is None else tag.policies
    if not {*policies} <= {*role.params.token_policies, "default"}:
        raise LoginRejected("the role tag has policies that the role does not have")
    if tag.allow_instance_migration and not role.allow_instance_migration:
        raise LoginRejected("the role tag allows instance migration, but the role does not")
    params = msgspec.structs.replace(role.params, token_policies=policies, token_max_ttl=_max_ttl(role, tag))
    return msgspec.structs.replace(
        role,
        params=params,
        allow_instance_migration=tag.allow_instance_migration,
        disallow_reauthentication=role.disallow_reauthentication or tag.disallow_reauthentication,
    )


async def apply_login_tag(view: StorageView, role: Role, value: str) -> Role:
    """Limit a renewal by the tag that its login verified, if any. Raises LoginRejected if that tag is now denied.

    The token has that tag's policies, so it must not outlive the tag because the instance has got another.
    """
    if not value:
        return role
    await _check_taken(view, value)
    params = msgspec.structs.replace(role.params, token_max_ttl=_max_ttl(role, _parse(value)))
    return msgspec.structs.replace(role, params=params)


def _max_ttl(role: Role, tag: Tag) -> int:
    return min((ttl for ttl in (tag.max_ttl, role.params.token_max_ttl) if ttl), default=0)


def _signed(said: str, key: str) -> str:
    return (
        f"{said}:{base64.b64encode(hmac.digest(key.encode(), said.encode(errors='surrogatepass'), 'sha256')).decode()}"
    )


def _text(value: bool) -> str:  # noqa: FBT001
    return "true" if value else "false"


# --- the deny list


class Denied(msgspec.Struct, frozen=True, kw_only=True):
    """An entry of the role tag deny list. created: in Unix seconds."""

    format: int = 1
    tag: str
    created: int


def deny(view: StorageView, tag: str, created: int) -> None:
    """Add a role tag to the deny list. created: in Unix seconds."""
    view.put(_deny_list_key(tag), msgspec.msgpack.encode(Denied(tag=tag, created=created)))


async def _check_taken(view: StorageView, value: str) -> None:
    """Raise LoginRejected for a tag on the deny list."""
    if await view.get(_deny_list_key(value)) is not None:
        raise LoginRejected("the instance's role tag is in roletag-denylist")


def paths(roles: Roles[Role]) -> Sequence[PathSpec]:
    """Return the paths of the deny list."""
    return (
        PathSpec(
            "roletag-denylist",
            {Operation.LIST: OperationSpec(_list, "List the denied role tags.")},
            "List the role tag deny list.",
        ),
        PathSpec(
            "roletag-denylist/{role_tag...}",
            {
                Operation.READ: OperationSpec(_read, "Read when the role tag was denied."),
                Operation.UPDATE: OperationSpec(
                    partial(_deny, roles), "Add the role tag to the deny list.", presentation=CREATES_ONLY
                ),
                Operation.DELETE: OperationSpec(_allow, "Remove the role tag from the deny list."),
            },
            "Manage an entry of the role tag deny list.",
            captures={"role_tag": "Value of the role tag, optionally base64-encoded."},
        ),
    )


def _deny_list_key(value: str) -> str:
    return f"denied/{hashlib.sha256(value.encode(errors='surrogatepass')).hexdigest()}"


def _requested_tag(ctx: HandlerContext) -> str:
    """Return the role tag in the request path."""
    text = ctx.fields["role_tag"]
    try:
        return text if text.startswith("v1:") else decode_padded(text).decode()
    except ValueError:
        raise InvalidArgument(
            "role_tag is neither a role tag nor valid base64", field="role_tag", details=UNDECODABLE
        ) from None


async def _list(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    entries = [await find(view, f"denied/{name}", Denied) async for name in scan(view, "denied")]
    if not entries:
        raise NotFound("the role tag deny list is empty")
    return Response(data={"keys": sorted(denied.tag for denied in entries if denied is not None)})


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    denied = await find(view, _deny_list_key(_requested_tag(ctx)), Denied)
    if denied is None:
        raise NotFound("the role tag is not in the deny list")
    return Response(data={"creation_time": rfc3339_of(denied.created)})


async def _deny(roles: Roles[Role], ctx: HandlerContext, view: StorageView) -> Response:
    """Add a role tag to the deny list.

    Raises InvalidArgument if the tag's signature does not match its role. Such a tag is probably mistyped, and denying
    it would leave the intended tag valid.
    """
    tag = _requested_tag(ctx)
    named = re.search(":r=([^:]+):", tag)
    role = await roles.load(view, named[1]) if named else None
    try:
        if role is not None:
            read(tag, role.tag_key)
    except LoginRejected:
        raise InvalidArgument(
            "the tag's signature does not match its role: check the value, or send it base64-encoded", field="role_tag"
        ) from None
    if await view.is_full("denied", DENIED_MAX):
        raise FailedPrecondition(
            f"the deny list has reached its limit of {DENIED_MAX} tags: re-create the role and issue new tags"
        )
    deny(view, tag, int(ctx.now.timestamp()))
    return Response(warnings=() if role else ("the tag does not name an existing role: check the value",))


async def _allow(ctx: HandlerContext, view: StorageView) -> Response:
    view.delete(_deny_list_key(_requested_tag(ctx)))
    return Response()
