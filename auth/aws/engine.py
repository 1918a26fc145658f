"""The roles and logins of IAM principals and EC2 instances. The API is Vault's.

config/client, config/identity, certificates/   the configuration (`configuration.py`)
roles/<name>                                    a role (`Role`)
instances/<id>                                  the identity access list (`instances.py`)
"""

import dataclasses
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any

import msgspec

from holdfast.auth.aws import (
    api,
    configuration,
    documents,
    imports,
    instances,
    principals,
    role_tags,
    signed_request,
    tidy,
)
from holdfast.auth.aws.configuration import IDENTITY, ROTATION
from holdfast.auth.aws.role import Role, check_role, exact_arns
from holdfast.auth.aws.role_arns import find_role_arn
from holdfast.auth.common.rejections import LoginRejected, LoginUnverifiable, login_path
from holdfast.auth.common.roles import Roles
from holdfast.common import insecure
from holdfast.common.clock import is_ahead
from holdfast.core.outbound.caller import in_lane
from holdfast.core.outbound.destinations import url_address
from holdfast.core.outbound.fallbacks import Fallback
from holdfast.core.plugin import (
    Field,
    HandlerContext,
    IfEmpty,
    Json,
    Login,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.diagnostics import Finding, stored_records
from holdfast.core.plugin.effects import Effect, vault_routes, with_effects
from holdfast.core.plugin.helpers.embedded_secrets import EmbeddedSecrets
from holdfast.core.plugin.helpers.imported import IMPORTED
from holdfast.core.plugin.helpers.unchecked_accounts import mark_unchecked
from holdfast.core.plugin.internal.accounts import Account
from holdfast.core.plugin.internal.inventory import Inventory, StoredObjects
from holdfast.core.plugin.internal.layout import Layout, ObjectKind
from holdfast.core.plugin.internal.needs import BOTOCORE, Need
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.presentation import LOGIN_ROLE, ROTATION_FIELDS, EnginePresentation, Format, unmasked
from holdfast.core.plugin.records import decoded
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unavailable

_REJECTED = "the AWS identity could not be verified, or the role does not accept it"
_BYTES_MAX = 16 * 1024
_SWEEP_PERIOD_S = 3600


_LOGIN: Mapping[str, Field] = {
    "role": Text(
        "Name of the role to log in with. Defaults to the principal's name (iam) or the AMI ID (ec2).",
        refers_to=LOGIN_ROLE,
    ),
    "iam_http_request_method": Text("HTTP method of the signed sts:GetCallerIdentity request. Must be POST."),
    "iam_request_url": Text("Base64-encoded URL of the signed request.", bytes_max=4096),
    "iam_request_body": Text("Base64-encoded body of the signed request.", bytes_max=4096),
    "iam_request_headers": Json("Headers of the signed request, as a JSON object or base64-encoded JSON.", secret=True),
    "identity": Text("Base64-encoded EC2 instance identity document.", bytes_max=_BYTES_MAX),
    "signature": Text("Base64-encoded RSA SHA-256 signature of the instance identity document.", bytes_max=_BYTES_MAX),
    "pkcs7": Text(
        "Base64-encoded PKCS#7 instance identity document. Replaces identity and signature.", bytes_max=_BYTES_MAX
    ),
    "nonce": Text(
        "Reauthentication nonce, which the instance chose or received at its first login.", default=None, secret=True
    ),
}

_GENERATED: Mapping[str, Field] = {
    "role_id": Text("ID of the role, which is the default entity alias.", required=True),
    "bound_ids": Texts("Unique IDs of the principals in bound_iam_principal_arn.", if_empty=IfEmpty.NOTHING),
    "tag_key": Text("Key that signs the role's tags.", required=True, secret=True),
}
"""The fields of a role that `_finish` generates, and that an import supplies."""

_TAG = ":role_tag"
"""The key under which a login stores the instance's role tag (in `Login.known`), for checks at token renewal."""


def _deprecated(route: str) -> str:
    """Return a route with the former name of its list, which hvac still uses."""
    return route.replace("accesslist", "whitelist").replace("denylist", "blacklist")


_EFFECTS = (
    Effect("role.list", "list role", vault_routes("list roles", "read roles")),
    *(
        Effect(name, route, vault_routes(_deprecated(route)))
        for name, route in (
            ("instance.list", "list identity-accesslist"),
            ("instance.read", "read identity-accesslist/{instance_id}"),
            ("instance.delete", "delete identity-accesslist/{instance_id}"),
            ("denied_tag.list", "list roletag-denylist"),
            ("denied_tag.read", "read roletag-denylist/{role_tag...}"),
            ("denied_tag.write", "update roletag-denylist/{role_tag...}"),
            ("denied_tag.delete", "delete roletag-denylist/{role_tag...}"),
            ("instance.tidy", "update tidy/identity-accesslist"),
            ("denied_tag.tidy", "update tidy/roletag-denylist"),
            *(
                (f"{kind}_tidy.{action}", f"{verb} config/tidy/{path}")
                for kind, path in (("instance", "identity-accesslist"), ("denied_tag", "roletag-denylist"))
                for action, verb in (("read", "read"), ("write", "update"), ("delete", "delete"))
            ),
        )
    ),
)

_TAG_KEYS = EmbeddedSecrets[Role](
    folder="roles/",
    api_folder="role/",
    decode=lambda record: decoded(Role, record),
    differ=lambda serving, other: bool(serving.role_tag) and serving.tag_key != other.tag_key,
)


class AwsMethod:
    """The `aws` auth method."""

    help = "Authenticate AWS IAM principals and EC2 instances."

    kind = "auth"

    attention = ROTATION.removals.attention()
    removals = ROTATION.removals
    external_state = ROTATION.external_state("access_key", "secret_key")
    merge_rules = (_TAG_KEYS.to_rule(),)
    period_s = 60.0

    def __init__(self) -> None:
        self._sweeps: dict[str, tuple[str, float]] = {}
        """The cursor of the running tidy and the time of the next, by the mount's storage prefix."""

    type = "aws"
    layout = Layout(
        ObjectKind("role", "roles/", "role/"),
        ObjectKind("configuration", "config/client"),
        ObjectKind("configuration", "config/identity"),
        ObjectKind("configuration", "certificates/", "config/certificate/"),
        ObjectKind("configuration", "accounts/", "config/sts/"),
        derived=("instances/",),
    )
    presentation = EnginePresentation(
        response_fields=(
            *unmasked("role role_id bound_iam_principal_id tag_key tag_value identity_token_audience"),
            *unmasked("creation_time last_updated_time expiration_time pending_time", Format.TIME),
            *ROTATION_FIELDS,
        ),
        main_list="role",
        hidden_lists=("identity-whitelist", "roletag-blacklist"),
    )
    sole_routes = (
        "config/certificate/{name}",
        "config/certificates",
        "config/client",
        "config/identity",
        "config/rotate-root",
        "config/sts",
        "config/sts/{name}",
        "role",
        "role/{role}",
        "role/{role}/tag",
    )

    def paths(self) -> Sequence[PathSpec]:
        lists = (*instances.paths(), *role_tags.paths(_ROLES), *tidy.paths())
        paths = (
            *configuration.paths(),
            *_ROLES.paths(),
            _ROLES.import_path(_GENERATED),
            *imports.paths(),
            *lists,
            *(dataclasses.replace(spec, pattern=_deprecated(spec.pattern)) for spec in lists),
            PathSpec(
                "role/{role}/tag",
                {Operation.UPDATE: OperationSpec(_make_tag, "Create a role tag.", role_tags.MEMBERS)},
                "Create a role tag, which restricts what the role grants to an instance.",
                captures=_ROLES.captures,
                caseless=True,
            ),
            login_path(
                _REJECTED, _login, _LOGIN, "Log in with a signed STS request or an EC2 instance identity document."
            ),
        )
        return with_effects(paths, _EFFECTS)

    async def account_of_login(self, metadata: Mapping[str, str], view: StorageView) -> Account:
        """Return a login's role."""
        return await _ROLES.load_account(view, metadata.get("role", ""))

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """Re-evaluate a login: check its recorded identity and role tag against the current role."""
        try:
            role = await _load_recorded_role(view, metadata)
            if role.auth_type == "iam":
                _check_principal(role, metadata["client_arn"], metadata["client_user_id"])
            if "instance_id" in metadata:
                role = await role_tags.apply_role_tag(view, role, metadata["instance_id"], metadata.get(_TAG, ""))
        except LoginRejected:
            return None
        return role.params.login("", metadata=metadata)

    async def login_of_holder(
        self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView
    ) -> Login | None:
        """Re-evaluate a login for token renewal: check its recorded identity against the current role, and an
        instance's current state unless AWS is unreachable.
        """
        is_checked = "instance_id" not in metadata
        try:
            role = await _load_recorded_role(view, metadata)
            has_principal = role.auth_type != "iam" or await _recheck_principal(ctx, view, role, metadata)
            if role.auth_type != "iam":
                await instances.extend(view, metadata["instance_id"], ctx.now, role.params.token_max_ttl)
            tag = metadata.get(_TAG, "")
            role = await role_tags.apply_login_tag(view, role, tag)
            if "instance_id" in metadata:
                where = metadata["instance_id"], metadata["region"], metadata["account_id"]
                effect = f"renewals skip checks of instances in {metadata['region']}"
                with Fallback(f"role/{metadata['role']}", effect).if_unreachable():  # an outage must not end tokens
                    instance = await _describe_instance(ctx, view, role, *where)
                    tag = instance.tags.get(role.role_tag, "")  # applies even if IAM is unreachable
                    await _check_instance_role(ctx, view, role, instance)
                    is_checked = True
                role = await role_tags.apply_role_tag(view, role, metadata["instance_id"], tag)
        except LoginRejected:
            return None
        login = role.params.login("", metadata=metadata)
        return login if is_checked and has_principal else mark_unchecked(login, ctx.now)

    @property
    def inventory(self) -> Inventory:
        """The roles."""
        return Inventory(StoredObjects("role/", Role, stored_at="roles/", needs=_role_needs))

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report stored roles that would now fail validation, or that let a caller choose the inferred EC2 instance."""
        async for finding in configuration.diagnose(view):
            yield finding
        async for finding in _ROLES.diagnose(view):
            yield finding
        async for name, role in stored_records(view, "roles", Role):
            if role.inferred_entity_type and not role.bound_iam_principal_arn:
                yield Finding(
                    f"role/{name}",
                    "anyone who can assume a role in the account can choose a session name and log in as an instance",
                    "set bound_iam_principal_arn to IAM roles that only EC2 can assume",
                )

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """Delete the key that a root rotation has replaced, and tidy one page of the identity access list."""
        if await ROTATION.delete_retired(context, view):
            return True
        if context.purge_time is None:
            return False
        now = context.now.timestamp()
        mount = getattr(view, "prefix", "")  # one instance serves all mounts
        cursor, due_s = self._sweeps.get(mount, ("", 0.0))
        if cursor or now >= due_s or is_ahead(due_s, now + _SWEEP_PERIOD_S):
            cursor = await tidy.sweep(context, view, cursor)
            self._sweeps[mount] = (cursor, now + _SWEEP_PERIOD_S)
        return bool(cursor)


async def _recheck_principal(ctx: HandlerContext, view: StorageView, role: Role, metadata: Mapping[str, str]) -> bool:
    """Raise LoginRejected unless a role accepts a login's principal. Return False if IAM was needed and unreachable.

    An imported login has recorded no path of its IAM role, and neither has one whose role needed none at the time.
    """
    arn, user_id = metadata["client_arn"], metadata["client_user_id"]
    who = principals.parse(arn)
    may_lack_path = who.kind == "role" and arn == who.canonical and user_id not in role.bound_ids
    is_known = not (may_lack_path and principals.needs_path(who, role.bound_iam_principal_arn))
    if not is_known:
        with Fallback(f"role/{metadata['role']}", "renewals do not look up the paths of IAM roles").if_unreachable():
            arn, is_known = await find_role_arn(ctx, view, who, user_id), True
    _check_principal(role, arn, user_id)
    return is_known


async def _load_recorded_role(view: StorageView, metadata: Mapping[str, str]) -> Role:
    """Return a login's role. Raises LoginRejected unless it accepts the recorded identity, apart from its ARN."""
    role = await _ROLES.load(view, metadata.get("role", ""))
    if role is None or role.auth_type != metadata.get("auth_type"):
        raise LoginRejected("the role was deleted or replaced")
    insecure.enforce(role.risks())
    if role.auth_type == "iam" and role.inferred_entity_type and metadata.get("region") != role.inferred_aws_region:
        raise LoginRejected("the login did not identify an instance in the role's region")
    _check_bound(role, metadata, ("bound_account_id", "bound_region", "bound_ec2_instance_id"))
    if IMPORTED not in metadata:  # Vault does not record the AMI
        _check_bound(role, metadata, ("bound_ami_id",))
    return role


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    signed = [name for name in _LOGIN if name.startswith("iam_") and ctx.data[name]]
    presented = [name for name in ("identity", "signature", "pkcs7") if ctx.data[name]]
    if len(signed) == 4 and not presented:
        return await _principal(ctx, view)
    if presented in (["identity", "signature"], ["pkcs7"]) and not signed:
        return await _instance(ctx, view)
    raise InvalidArgument(
        "for an IAM login, send iam_http_request_method, iam_request_url, iam_request_body and"
        " iam_request_headers; for an EC2 login, send either pkcs7 or both identity and signature",
        field="identity" if not signed else signed[0],
    )


async def _role(ctx: HandlerContext, view: StorageView, name: str, kind: str) -> Role:
    role = await _ROLES.admitting(ctx, view, name)
    if role.auth_type != kind:
        raise LoginRejected(f"the role's auth_type is not {kind}")
    return role


async def _principal(ctx: HandlerContext, view: StorageView) -> Login:
    config, name = await configuration.load_client(view), ctx.data["role"].lower()
    if name:  # reject an unusable role before contacting STS
        await _role(ctx, view, name, "iam")
    allowed = config.allowed_sts_header_values
    request = signed_request.read(ctx.data, config.sts_url, config.iam_server_id_header_value, allowed, ctx.now)
    url = signed_request.regional_endpoint(request) if config.use_sts_region_from_client else config.sts_url
    try:
        with in_lane(url_address(url)):
            principal: signed_request.Principal | None = await ctx.compute(signed_request.caller_identity, url, request)
    except Unavailable as error:
        raise (FailedPrecondition(error.message) if ctx.vault_api else error) from None
    if principal is None:
        raise LoginRejected("STS rejected the signature")
    who = principals.parse(principal.arn)
    name = name or who.name.lower()
    role, arn = await _role(ctx, view, name, "iam"), principal.arn
    if who.kind == "assumed-role":
        arn = who.canonical
        if principals.needs_path(who, role.bound_iam_principal_arn) and principal.user_id not in role.bound_ids:
            arn = await find_role_arn(ctx, view, who, principal.user_id)
    _check_principal(role, arn, principal.user_id)
    attributes = {
        "role": name,
        "role_id": role.role_id,
        "auth_type": "iam",
        "account_id": principal.account,
        "client_arn": arn,
        "canonical_arn": who.canonical,
        "client_user_id": principal.user_id,
    }
    if role.inferred_entity_type:
        inferred = await _fetch_running_instance(
            ctx, view, role, who.session, role.inferred_aws_region, principal.account
        )
        attributes |= {"instance_id": inferred.id, "ami_id": inferred.image, "region": role.inferred_aws_region}
    _check_bound(role, attributes, ("bound_account_id", "bound_region"))
    aliases = {
        "role_id": role.role_id,
        "unique_id": principal.user_id,
        "canonical_arn": who.canonical,
        "full_arn": principal.arn,
    }
    presented = f"{who.name}/{who.session}" if who.session else who.name
    identity = await IDENTITY.load(view)
    return _login_of(role, aliases[identity.iam_alias], presented, attributes, identity.iam_metadata)


async def _instance(ctx: HandlerContext, view: StorageView) -> Login:
    try:
        built_in = documents.built_in_certificates() if ctx.vault_mode else ()
        document = documents.verify_document(ctx.data, [*await configuration.certificates(view), *built_in])
    except LoginRejected as rejected:
        raise LoginUnverifiable(str(rejected)) from None
    name = (ctx.data["role"] or document.image_id).lower()
    role = await _role(ctx, view, name, "ec2")
    attributes = {
        "role": name,
        "role_id": role.role_id,
        "auth_type": "ec2",
        "account_id": document.account_id,
        "region": document.region,
        "ami_id": document.image_id,
        "instance_id": document.instance_id,
    }
    _check_bound(role, attributes, ("bound_account_id", "bound_region"))
    instance = await _fetch_running_instance(
        ctx, view, role, document.instance_id, document.region, document.account_id
    )
    tag = instance.tags.get(role.role_tag, "")
    role = await role_tags.apply_role_tag(view, role, document.instance_id, tag)
    nonce = await instances.admit(
        view,
        document,
        name,
        ctx.data["nonce"],
        ctx.now,
        once=role.disallow_reauthentication,
        moves=role.allow_instance_migration,
        lifetime_s=max(role.params.token_max_ttl, ctx.mount_max_ttl_s or ctx.longest_ttl_s),
        random_bytes=ctx.random_bytes,
    )
    aliases = {"role_id": role.role_id, "instance_id": document.instance_id, "image_id": document.image_id}
    identity = await IDENTITY.load(view)
    told = attributes | ({"nonce": nonce} if nonce else {})
    login = _login_of(role, aliases[identity.ec2_alias], document.instance_id, told, identity.ec2_metadata)
    return msgspec.structs.replace(login, known={_TAG: tag} if tag else {})


def _login_of(role: Role, alias: str, presented: str, attributes: Mapping[str, str], kept: Sequence[str]) -> Login:
    """Build the login of an authenticated principal or instance.

    alias: the entity alias name. presented: the token's display name. attributes: the token metadata.
    kept: the keys that are copied to the alias metadata. For a role that infers an EC2 instance, they may include
        `inferred_*` keys in addition to those of `attributes`.
    """
    inferred = {
        "inferred_entity_type": role.inferred_entity_type,
        "inferred_entity_id": attributes.get("instance_id", ""),
        "inferred_aws_region": role.inferred_aws_region,
    }
    renewal_data = {**(inferred if role.inferred_entity_type else {}), **attributes}
    alias_metadata = {name: renewal_data[name] for name in kept if name in renewal_data}
    return role.params.login(alias, display_name=presented, metadata=attributes, alias_metadata=alias_metadata)


async def _make_tag(ctx: HandlerContext, view: StorageView) -> Response:
    role = await _ROLES.require(ctx, view)
    if not role.role_tag:
        raise FailedPrecondition("the role does not use role tags: set role_tag to the tag's key")
    tag = role_tags.Tag(role=_ROLES.named(ctx), **ctx.data)
    value = "//"
    while "//" in value:  # the tag must be usable in the path of roletag-denylist
        value = tag.value(role.tag_key, ctx.random_bytes(8))
    data = {"tag_key": role.role_tag, "tag_value": value}
    try:
        await role_tags.apply_role_tag(view, role, tag.instance_id, data["tag_value"])
    except LoginRejected as rejected:
        return Response(data=data, warnings=(f"no instance can log in with this tag: {rejected}",))
    return Response(data=data)


async def _fetch_running_instance(
    ctx: HandlerContext, view: StorageView, role: Role, instance_id: str, region: str, account: str
) -> api.Instance:
    """Look up a running instance, and check it against all bindings of the role. Raises LoginRejected."""
    instance = await _describe_instance(ctx, view, role, instance_id, region, account)
    await _check_instance_role(ctx, view, role, instance)
    return instance


async def _describe_instance(
    ctx: HandlerContext, view: StorageView, role: Role, instance_id: str, region: str, account: str
) -> api.Instance:
    """Look up a running instance in EC2 and check it against the account and the role. Raises LoginRejected."""
    if not instance_id.startswith("i-"):
        raise LoginRejected("the identity is not an EC2 instance")
    ec2 = await configuration.access(ctx, view, "ec2", account, region)
    with in_lane(region):
        instance: api.Instance = await ctx.compute(api.instance, ec2, instance_id)
    if instance.account != account:  # the caller chooses the session name when it assumes a role
        raise LoginRejected(f"the instance belongs to account {instance.account}, but the caller to account {account}")
    attributes = {
        "instance_id": instance.id,
        "ami_id": instance.image,
        "vpc_id": instance.vpc,
        "subnet_id": instance.subnet,
    }
    _check_bound(role, attributes, ("bound_ec2_instance_id", "bound_ami_id", "bound_vpc_id", "bound_subnet_id"))
    if role.bound_iam_instance_profile_arn and not principals.matches_any_pattern(
        instance.profile, role.bound_iam_instance_profile_arn
    ):
        raise LoginRejected("the instance does not match bound_iam_instance_profile_arn")
    return instance


async def _check_instance_role(ctx: HandlerContext, view: StorageView, role: Role, instance: api.Instance) -> None:
    """Raise LoginRejected unless the IAM role of an instance's profile matches bound_iam_role_arn."""
    if role.bound_iam_role_arn:
        iam = await configuration.access(ctx, view, "iam", instance.account)
        arn = await ctx.compute(api.role_of, iam, instance.profile) if instance.profile else ""
        if not principals.matches_any_pattern(arn, role.bound_iam_role_arn):
            raise LoginRejected("the instance does not match bound_iam_role_arn")


def _check_principal(role: Role, arn: str, user_id: str) -> None:
    """Raise LoginRejected unless the principal matches the role's bound principals, if it has any."""
    patterns = role.bound_iam_principal_arn
    if not patterns or user_id in role.bound_ids:
        return
    if role.resolve_aws_unique_ids:  # the name may have been reused by another principal
        patterns = tuple(pattern for pattern in patterns if pattern.endswith("*"))
    if not principals.matches_any_pattern(arn, patterns) and not principals.matches_any_pattern(
        principals.parse(arn).canonical, exact_arns(patterns)
    ):
        raise LoginRejected("the principal does not match bound_iam_principal_arn")


def _check_bound(role: Role, attributes: Mapping[str, str], fields: Sequence[str]) -> None:
    for field in fields:
        allowed, value = getattr(role, field), attributes.get(_SAID_AS.get(field, field.removeprefix("bound_")))
        if allowed and not (value and value in allowed):
            raise LoginRejected(f"the identity does not match {field}")


_SAID_AS = {"bound_ec2_instance_id": "instance_id"}


async def _finish(ctx: HandlerContext, view: StorageView, role: Role) -> Role:
    """Generate the role's ID and tag key, and resolve its ARNs to unique IDs."""
    resolved = []
    if role.auth_type == "iam" and role.resolve_aws_unique_ids:
        for arn in filter(principals.is_principal, exact_arns(role.bound_iam_principal_arn)):
            who = principals.parse(arn)
            try:
                access = await configuration.access(ctx, view, "iam", who.account)
                resolved.append((await ctx.compute(api.principal, access, who))[1])
            except LoginRejected as rejected:
                raise InvalidArgument(
                    f"bound_iam_principal_arn cannot be resolved to a unique ID: {rejected}; with"
                    " resolve_aws_unique_ids=false the role instead accepts any principal with this name,"
                    " even a later one",
                    field="bound_iam_principal_arn",
                ) from None
    return msgspec.structs.replace(
        role,
        role_id=role.role_id or ctx.random_bytes(16).hex(),
        bound_ids=tuple(resolved),
        tag_key=role.tag_key or ctx.random_bytes(32).hex(),
    )


def _role_needs(role: Role) -> Sequence[Need]:
    """Return the library for EC2 and IAM lookups, if a login or a write of the role makes one."""
    arns = role.bound_iam_principal_arn
    reads_instance = role.auth_type == "ec2" or role.inferred_entity_type
    reads_path = any(":role/" in arn and arn.endswith("*") and not arn.endswith(":role/*") for arn in arns)
    reads_ids = role.resolve_aws_unique_ids and any(map(principals.is_principal, exact_arns(arns)))
    return [BOTOCORE] if reads_instance or reads_path or reads_ids else []


class _Roles(Roles[Role]):
    async def to_response(self, ctx: HandlerContext, view: StorageView, record: Role) -> dict[str, Any]:
        """Return the response fields, with the unique IDs of the bound principals."""
        return {**await super().to_response(ctx, view, record), "bound_iam_principal_id": list(record.bound_ids)}


_ROLES = _Roles(Role, {}, check_role, plural="roles", finish=_finish)
