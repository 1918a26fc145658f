"""Tags that narrow what a role gives to one instance: made here, put on the instance by whoever runs it, and signed, so
that nobody who may change tags gives themselves more. Their form is Vault's.

denied/<hash>   a tag that is not taken any more, at `roletag-denylist`
"""

from __future__ import annotations

import base64
import hashlib
import hmac
from collections.abc import Mapping, Sequence

import msgspec

from holdfast.auth.aws.role import Role
from holdfast.auth.common.rejections import Refused
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.forms import Policies
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.records import find
from holdfast.core.plugin.times import rfc3339_of
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

TAG_CHARS_MAX = 255
"""How long the value of a tag may be at AWS."""

DENIED_MAX = 1000

MEMBERS: Mapping[str, Field] = {
    "instance_id": Text("The one instance that it is for."),
    "policies": Policies("Those of the role's that it leaves; all when not given.", default=None),
    "max_ttl": Duration("How long its tokens live at most.", default=0),
    "allow_instance_migration": Boolean("As the role's, which must allow it as well.", default=False),
    "disallow_reauthentication": Boolean("Whether the instance logs in once only.", default=False),
}


class Tag(msgspec.Struct, frozen=True, kw_only=True):
    """See MEMBERS. policies: None for all."""

    role: str
    instance_id: str = ""
    policies: tuple[str, ...] | None = None
    max_ttl: int = 0
    allow_instance_migration: bool = False
    disallow_reauthentication: bool = False

    def value(self, key: str, nonce: bytes) -> str:
        """What stands on the instance. key: of the role. Raises InvalidArgument."""
        if any(":" in one or "," in one for one in (self.instance_id, *(self.policies or ()))):
            raise InvalidArgument("a tag holds no names with a colon or a comma", field="policies")
        parts = [
            "v1", base64.b64encode(nonce).decode(), f"r={self.role}", f"d={_text(self.disallow_reauthentication)}",
            f"m={_text(self.allow_instance_migration)}",
        ]  # fmt: skip
        parts += [] if self.policies is None else [f"p={','.join(self.policies)}"]
        parts += [f"i={self.instance_id}"] if self.instance_id else []
        parts += [f"t={self.max_ttl}"] if self.max_ttl else []
        value = _signed(":".join(parts), key)
        if len(value) > TAG_CHARS_MAX:
            raise InvalidArgument(
                f"the tag would have over {TAG_CHARS_MAX} characters, which AWS does not take: name fewer policies",
                field="policies",
            )
        return value


def read(value: str, key: str) -> Tag:
    """What a tag says that was made here. Raises Refused."""
    said, _, _ = value.rpartition(":")
    if not hmac.compare_digest(_signed(said, key).encode(), value.encode(errors="surrogatepass")):
        raise Refused("the role tag of the instance was not made for this role")
    members = dict(part.split("=", 1) for part in said.split(":")[2:])
    return Tag(
        role=members["r"], instance_id=members.get("i", ""), max_ttl=int(members.get("t", 0)),
        policies=tuple(filter(None, members["p"].split(","))) if "p" in members else None,
        allow_instance_migration=members["m"] == "true", disallow_reauthentication=members["d"] == "true",
    )  # fmt: skip


async def narrowed(view: StorageView, role: Role, instance_id: str, value: str) -> Role:
    """A role as the tag of an instance leaves it; as it is where it wants none. Raises Refused."""
    if not role.role_tag:
        return role
    tag = read(value, role.tag_key)
    await _check_taken(view, value)
    if tag.instance_id not in ("", instance_id):
        raise Refused("the role tag is for another instance")
    policies = role.params.token_policies if tag.policies is None else tag.policies
    if not {*policies} <= {*role.params.token_policies, "default"}:
        raise Refused("the role tag has policies that the role has not")
    if tag.allow_instance_migration and not role.allow_instance_migration:
        raise Refused("the role tag allows an instance to migrate, and the role does not")
    limits = [one for one in (tag.max_ttl, role.params.token_max_ttl) if one]
    params = msgspec.structs.replace(role.params, token_policies=policies, token_max_ttl=min(limits, default=0))
    return msgspec.structs.replace(
        role, params=params, allow_instance_migration=tag.allow_instance_migration,
        disallow_reauthentication=role.disallow_reauthentication or tag.disallow_reauthentication,
    )  # fmt: skip


def _signed(said: str, key: str) -> str:
    return (
        f"{said}:{base64.b64encode(hmac.digest(key.encode(), said.encode(errors='surrogatepass'), 'sha256')).decode()}"
    )


def _text(value: bool) -> str:  # noqa: FBT001
    return "true" if value else "false"


# --- those that are not taken any more


class Denied(msgspec.Struct, frozen=True, kw_only=True):
    """A tag. created: a Unix time."""

    format: int = 1
    tag: str
    created: int


async def _check_taken(view: StorageView, value: str) -> None:
    """Raise Refused for a tag that was taken back."""
    if await view.get(_place(value)) is not None:
        raise Refused("the role tag of the instance is in roletag-denylist")


def paths() -> Sequence[PathSpec]:
    """See Engine."""
    return (
        PathSpec("roletag-denylist", {Operation.LIST: OperationSpec(_list, "List them.")}, "Tags that do not count."),
        PathSpec(
            "roletag-denylist/{role_tag...}",
            {
                Operation.READ: OperationSpec(_read, "Read since when it does not count."),
                Operation.UPDATE: OperationSpec(_deny, "Take it no more."),
                Operation.DELETE: OperationSpec(_allow, "Take it again."),
            },
            "A tag that does not count.",
            captures={"role_tag": "The tag's value, as it is or in base64."},
        ),
    )


def _place(value: str) -> str:
    return f"denied/{hashlib.sha256(value.encode(errors='surrogatepass')).hexdigest()}"


def _given(ctx: HandlerContext) -> str:
    """The tag that a path names."""
    text = ctx.fields["role_tag"]
    try:
        return text if text.startswith("v1:") else base64.b64decode(text, validate=True).decode()
    except ValueError:
        raise InvalidArgument("this is no role tag, and none in base64", field="role_tag") from None


async def _list(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    found = [await find(view, f"denied/{name}", Denied) async for name in scan(view, "denied")]
    if not found:
        raise NotFound("there are none")
    return Response(data={"keys": sorted(denied.tag for denied in found if denied is not None)})


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    denied = await find(view, _place(_given(ctx)), Denied)
    if denied is None:
        raise NotFound("the tag is not in the list")
    return Response(data={"creation_time": rfc3339_of(denied.created)})


async def _deny(ctx: HandlerContext, view: StorageView) -> Response:
    tag = _given(ctx)
    if len(await view.list("denied", limit=DENIED_MAX)) >= DENIED_MAX:
        raise FailedPrecondition(
            f"there are {DENIED_MAX} tags in the list, the most allowed: have the role make new ones"
        )
    view.put(_place(tag), msgspec.msgpack.encode(Denied(tag=tag, created=int(ctx.now.timestamp()))))
    return Response()


async def _allow(ctx: HandlerContext, view: StorageView) -> Response:
    view.delete(_place(_given(ctx)))
    return Response()
