"""Roles, and logins of IAM principals and EC2 instances. Names and meanings are Vault's.

config/client, config/identity, certificates/   see `configuration.py`
roles/<name>                                    a role (`Role`)
instances/<id>                                  see `instances.py`
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress

import msgspec

from holdfast.auth.aws import api, configuration, documents, instances, principals, role_tags, signed_request
from holdfast.auth.aws.configuration import CLIENT, IDENTITY
from holdfast.auth.aws.role import ROLE, Role, check_role, whole
from holdfast.auth.common.rejections import Refused, login_path
from holdfast.auth.common.roles import Roles
from holdfast.core.plugin import (
    Field,
    HandlerContext,
    Json,
    Login,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unavailable

_REFUSED = "AWS does not vouch for who asks, or the role is for others"
_BYTES_MAX = 16 * 1024


_LOGIN: Mapping[str, Field] = {
    "role": Text("The role; the name of the principal, or the image of the instance, without it."),
    "iam_http_request_method": Text("POST, for a principal's signed request."),
    "iam_request_url": Text("Its URL, in base64.", bytes_max=4096),
    "iam_request_body": Text("Its body, in base64.", bytes_max=4096),
    "iam_request_headers": Json("Its headers: an object, or that in base64.", secret=True),
    "identity": Text("An instance's document, in base64.", bytes_max=_BYTES_MAX),
    "signature": Text("AWS's signature of it (SHA-256 with RSA), in base64.", bytes_max=_BYTES_MAX),
    "pkcs7": Text("Both in one, instead: PKCS#7, in base64.", bytes_max=_BYTES_MAX),
    "nonce": Text("What an instance was given at its first login, or has chosen.", default=None, secret=True),
}


_TAG = ":role_tag"
"""Under which name it is known what tag an instance had."""


class AwsMethod:
    """See the module."""

    help = "Logins of principals and instances of AWS."

    kind = "auth"

    period_s = 3600.0

    def __init__(self) -> None:
        self._swept = ""

    type = "aws"

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            *configuration.paths(),
            *_ROLES.paths(),
            *instances.paths(),
            *role_tags.paths(),
            PathSpec(
                "role/{role}/tag",
                {Operation.UPDATE: OperationSpec(_make_tag, "Make a tag.", role_tags.MEMBERS)},
                "Narrows what a role gives to one instance.",
                captures=_ROLES.captures,
                caseless=True,
            ),
            login_path(_REFUSED, _login, _LOGIN, "Logs in whom AWS knows."),
        )

    async def login_of_holder(
        self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView
    ) -> Login | None:
        """See RenewsHolders: by what AWS said at the login, the role as it is now, and the instance, if it is one and
        EC2 answers."""
        role = await _ROLES.load(view, metadata.get("role", ""))
        if role is None or role.auth_type != metadata.get("auth_type"):
            return None
        try:
            if role.auth_type == "iam":
                _check_principal(role, metadata["client_arn"], metadata["client_user_id"])
            elif await instances.known(view, metadata["instance_id"]) is None:
                return None
            _check_bound(role, metadata, ("bound_account_id", "bound_region", "bound_ami_id", "bound_ec2_instance_id"))
            tag = metadata.get(_TAG, "")
            if "instance_id" in metadata:
                where = metadata["instance_id"], metadata["region"], metadata["account_id"]
                with suppress(Unavailable):  # then what was known at the login counts
                    tag = (await _running(ctx, view, role, *where)).tags.get(role.role_tag, "")
                role = await role_tags.narrowed(view, role, metadata["instance_id"], tag)
        except Refused:
            return None
        return role.params.login("", metadata=metadata)

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """See Periodic."""
        self._swept = await instances.sweep(context, view, self._swept)
        return bool(self._swept)


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    signed = [name for name in _LOGIN if name.startswith("iam_") and ctx.data[name]]
    shown = [name for name in ("identity", "signature", "pkcs7") if ctx.data[name]]
    if len(signed) == 4 and not shown:
        return await _principal(ctx, view)
    if shown in (["identity", "signature"], ["pkcs7"]) and not signed:
        return await _instance(ctx, view)
    raise InvalidArgument(
        "send iam_http_request_method, iam_request_url, iam_request_body and iam_request_headers for a principal, or"
        " pkcs7, or identity and signature, for an instance",
        field="identity" if not signed else signed[0],
    )


async def _role(ctx: HandlerContext, view: StorageView, name: str, kind: str) -> Role:
    role = await _ROLES.admitting(ctx, view, name)
    if role.auth_type != kind:
        raise Refused(f"the role's auth_type is not {kind}")
    return role


async def _principal(ctx: HandlerContext, view: StorageView) -> Login:
    config, name = await CLIENT.load(view), ctx.data["role"].lower()
    if not config.sts_endpoint:
        raise FailedPrecondition(
            "the method does not know where AWS is: write sts_endpoint to config/client, such as"
            " https://sts.us-east-1.amazonaws.com"
        )
    if name:  # nobody is asked for what cannot be
        await _role(ctx, view, name, "iam")
    allowed = config.allowed_sts_header_values
    request = signed_request.read(ctx.data, config.sts_endpoint, config.iam_server_id_header_value, allowed, ctx.now)
    found: signed_request.Principal | None = await ctx.compute(
        signed_request.caller_identity, config.sts_endpoint, request
    )
    if found is None:
        raise Refused("AWS does not take the signature")
    who = principals.parse(found.arn)
    name = name or who.name.lower()
    role, arn = await _role(ctx, view, name, "iam"), found.arn
    if who.kind == "assumed-role":
        arn = who.canonical
        if principals.needs_path(who, role.bound_iam_principal_arn) and found.user_id not in role.bound_ids:
            arn, _ = await ctx.compute(api.principal, await configuration.access(view, "iam", who.account), who)
    _check_principal(role, arn, found.user_id)
    said = {
        "role": name, "role_id": role.role_id, "auth_type": "iam", "account_id": found.account, "client_arn": arn,
        "canonical_arn": who.canonical, "client_user_id": found.user_id,
    }  # fmt: skip
    if role.inferred_entity_type:
        inferred = await _running(ctx, view, role, who.session, role.inferred_aws_region, found.account)
        said |= {"instance_id": inferred.id, "ami_id": inferred.image, "region": role.inferred_aws_region}
    _check_bound(role, said, ("bound_account_id",))
    aliases = {
        "role_id": role.role_id,
        "unique_id": found.user_id,
        "canonical_arn": who.canonical,
        "full_arn": found.arn,
    }
    shown = f"{who.name}/{who.session}" if who.session else who.name
    identity = await IDENTITY.load(view)
    return _login_of(role, aliases[identity.iam_alias], shown, said, identity.iam_metadata)


async def _instance(ctx: HandlerContext, view: StorageView) -> Login:
    document = documents.verified(ctx.data, await configuration.certificates(view))
    name = (ctx.data["role"] or document.image_id).lower()
    role = await _role(ctx, view, name, "ec2")
    said = {
        "role": name, "role_id": role.role_id, "auth_type": "ec2", "account_id": document.account_id,
        "region": document.region, "ami_id": document.image_id, "instance_id": document.instance_id,
    }  # fmt: skip
    _check_bound(role, said, ("bound_account_id", "bound_region"))
    found = await _running(ctx, view, role, document.instance_id, document.region, document.account_id)
    tag = found.tags.get(role.role_tag, "")
    role = await role_tags.narrowed(view, role, document.instance_id, tag)
    lives_s = max(role.params.token_max_ttl, ctx.mount_max_ttl_s or ctx.longest_ttl_s)
    nonce = await instances.admit(
        view, document, name, ctx.data["nonce"], ctx.now, once=role.disallow_reauthentication,
        moves=role.allow_instance_migration, lives_s=lives_s, random_bytes=ctx.random_bytes,
    )  # fmt: skip
    aliases = {"role_id": role.role_id, "instance_id": document.instance_id, "image_id": document.image_id}
    identity = await IDENTITY.load(view)
    told = said | ({"nonce": nonce} if nonce else {})
    login = _login_of(role, aliases[identity.ec2_alias], document.instance_id, told, identity.ec2_metadata)
    return msgspec.structs.replace(login, known={_TAG: tag} if tag else {})


def _login_of(role: Role, alias: str, shown: str, said: Mapping[str, str], kept: Sequence[str]) -> Login:
    """kept: the names of what stays with the identity. Of an inferred instance they are others than the token's."""
    inferred = {
        "inferred_entity_type": role.inferred_entity_type, "inferred_entity_id": said.get("instance_id", ""),
        "inferred_aws_region": role.inferred_aws_region,
    }  # fmt: skip
    known = {**(inferred if role.inferred_entity_type else {}), **said}
    alias_metadata = {name: known[name] for name in kept if name in known}
    return role.params.login(alias, display_name=shown, metadata=said, alias_metadata=alias_metadata)


async def _make_tag(ctx: HandlerContext, view: StorageView) -> Response:
    role = await _ROLES.known(ctx, view)
    if not role.role_tag:
        raise FailedPrecondition("the role wants no tag: write role_tag, the key that the tag is to have")
    tag = role_tags.Tag(role=_ROLES.named(ctx), **ctx.data)
    data = {"tag_key": role.role_tag, "tag_value": tag.value(role.tag_key, ctx.random_bytes(8))}
    try:
        await role_tags.narrowed(view, role, tag.instance_id, data["tag_value"])
    except Refused as refused:
        return Response(data=data, warnings=(f"no instance logs in with this tag: {refused}",))
    return Response(data=data)


async def _running(
    ctx: HandlerContext, view: StorageView, role: Role, instance_id: str, region: str, account: str
) -> api.Instance:
    """An instance of an account that a role takes, as EC2 knows it. Raises Refused."""
    if not instance_id.startswith("i-"):
        raise Refused("it is no instance of EC2")
    ec2 = await configuration.access(view, "ec2", account, region)
    found: api.Instance = await ctx.compute(api.instance, ec2, instance_id)
    if found.account != account:  # sessions are named by whoever assumes a role
        raise Refused(f"the instance is of account {found.account}, and who asks of {account}")
    said = {"instance_id": found.id, "ami_id": found.image, "vpc_id": found.vpc, "subnet_id": found.subnet}
    _check_bound(role, said, ("bound_ec2_instance_id", "bound_ami_id", "bound_vpc_id", "bound_subnet_id"))
    if role.bound_iam_instance_profile_arn and not principals.bound(found.profile, role.bound_iam_instance_profile_arn):
        raise Refused("bound_iam_instance_profile_arn leaves out the instance's")
    if role.bound_iam_role_arn:
        iam = await configuration.access(view, "iam", account)
        arn = await ctx.compute(api.role_of, iam, found.profile) if found.profile else ""
        if not principals.bound(arn, role.bound_iam_role_arn):
            raise Refused("bound_iam_role_arn leaves out the instance's")
    return found


def _check_principal(role: Role, arn: str, user_id: str) -> None:
    """Raise Refused unless a role is bound to a principal, or to none."""
    patterns = role.bound_iam_principal_arn
    if not patterns or user_id in role.bound_ids:
        return
    if role.resolve_aws_unique_ids:  # another one may have the name by now
        patterns = tuple(one for one in patterns if one.endswith("*"))
    if not principals.bound(arn, patterns) and not principals.bound(principals.parse(arn).canonical, whole(patterns)):
        raise Refused("bound_iam_principal_arn leaves it out")


def _check_bound(role: Role, said: Mapping[str, str], members: Sequence[str]) -> None:
    for member in members:
        allowed, value = getattr(role, member), said.get(_SAID_AS.get(member, member.removeprefix("bound_")))
        if allowed and value not in allowed:
            raise Refused(f"{member} leaves it out")


_SAID_AS = {"bound_ec2_instance_id": "instance_id"}


async def _finish(ctx: HandlerContext, view: StorageView, role: Role) -> Role:
    """Give a role its id, and find out who is meant by its ARNs."""
    found = []
    if role.auth_type == "iam" and role.resolve_aws_unique_ids:
        for arn in whole(role.bound_iam_principal_arn):
            who = principals.parse(arn)
            try:
                access = await configuration.access(view, "iam", who.account)
                found.append((await ctx.compute(api.principal, access, who))[1])
            except Refused as refused:
                raise InvalidArgument(
                    f"who is meant by bound_iam_principal_arn is not known: {refused}; or set"
                    " resolve_aws_unique_ids=false, and whoever has the name later has the role",
                    field="bound_iam_principal_arn",
                ) from None
    return msgspec.structs.replace(
        role, role_id=role.role_id or ctx.random_bytes(16).hex(), bound_ids=tuple(found),
        tag_key=role.tag_key or ctx.random_bytes(32).hex(),
        bound_account_id=tuple(one.replace("-", "") for one in role.bound_account_id),  # as AWS's console shows them
    )  # fmt: skip


_ROLES = Roles(Role, ROLE, check_role, plural="roles", finish=_finish)
