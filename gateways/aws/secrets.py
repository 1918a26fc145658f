"""Operations on one secret: its values, versions and settings."""

import base64
from typing import Annotated, Any

import msgspec

from holdfast.core.request import Operation
from holdfast.engines.kv.details import VERSION
from holdfast.engines.kv.stages import CURRENT
from holdfast.gateways.aws.account import Account
from holdfast.gateways.aws.errors import (
    DELETED,
    INVALID_PARAMETER,
    INVALID_REQUEST,
    SCHEDULED,
    aws_error,
    missing_version_error,
)
from holdfast.gateways.aws.forms import (
    TAGS_MAX,
    ById,
    Description,
    KeyId,
    NextToken,
    PageSize,
    SecretId,
    Stage,
    Tag,
    TagKey,
    Value,
    VersionId,
    reject_unsupported,
    tags_of,
)
from holdfast.gateways.aws.names import check_name, path_of
from holdfast.gateways.aws.replication import Replicas, key_ids_of, primary_region, regions_of, statuses
from holdfast.gateways.aws.responses import unix_time, without_none
from holdfast.gateways.aws.rotation import rotation_of
from holdfast.gateways.common.accesses import ACCESSED
from holdfast.gateways.common.validation import decode_page_token, encode_page_token
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound, PermissionDenied

VERSIONS_KEPT = 100
"""The `max_versions` of a secret that is created through this API."""

DAY_S = 86_400

DEFAULT_KEY = "DefaultEncryptionKey"
"""The entry in KmsKeyIds of a version that has no transit key."""


class _Create(Value, frozen=True, kw_only=True):
    name: Annotated[str, msgspec.Meta(min_length=1, max_length=512)]
    description: Description | None = None
    tags: Annotated[tuple[Tag, ...], msgspec.Meta(max_length=TAGS_MAX)] = ()
    add_replica_regions: Replicas | None = None
    kms_key_id: KeyId | None = None
    type: str | None = None
    cross_account_primary_arn: str | None = msgspec.field(default=None, name="CrossAccountPrimaryARN")


class _Get(ById, frozen=True, kw_only=True):
    version_id: VersionId | None = None
    version_stage: Stage | None = None


class _Put(Value, frozen=True, kw_only=True):
    secret_id: SecretId
    version_stages: Annotated[tuple[Stage, ...], msgspec.Meta(min_length=1, max_length=20)] | None = None
    rotation_token: Annotated[str, msgspec.Meta(min_length=36, max_length=256)] | None = None


class _Update(Value, frozen=True, kw_only=True):
    secret_id: SecretId
    description: Description | None = None
    kms_key_id: KeyId | None = None
    type: str | None = None


class _Delete(ById, frozen=True, kw_only=True):
    recovery_window_in_days: int | None = None
    force_delete_without_recovery: bool | None = None


class _MoveStage(ById, frozen=True, kw_only=True):
    version_stage: Stage
    remove_from_version_id: VersionId | None = None
    move_to_version_id: VersionId | None = None


class _ListVersions(ById, frozen=True, kw_only=True):
    max_results: PageSize = 100
    next_token: NextToken | None = None
    include_deprecated: bool = False


class _TagResource(ById, frozen=True, kw_only=True):
    tags: Annotated[tuple[Tag, ...], msgspec.Meta(max_length=TAGS_MAX)]


class _UntagResource(ById, frozen=True, kw_only=True):
    tag_keys: Annotated[tuple[TagKey, ...], msgspec.Meta(max_length=TAGS_MAX)]


async def create(account: Account) -> dict[str, Any]:
    """Serve CreateSecret: create a secret, with a first version if the request has a value."""
    params = account.parameters(_Create)
    reject_unsupported(Type=params.type, CrossAccountPrimaryARN=params.cross_account_primary_arn)
    path, tags = path_of(check_name(params.name)), tags_of(params.tags)
    regions = regions_of(account, params.add_replica_regions or ())
    settings = {
        "max_versions": VERSIONS_KEPT,
        "description": params.description,
        "replicas": regions or None,
        "replica_key_ids": key_ids_of(params.add_replica_regions or ()),
        **_key_settings(account, params.kms_key_id or None),
    }
    try:
        response = await _configure(account, path, params, settings, tags, exists=False)
    except AlreadyExists as error:
        if error.details:  # the request token is in use
            raise
        raise AlreadyExists(f"The operation failed because the secret {params.name} already exists.") from None
    except FailedPrecondition as error:
        if error.details.get("kind") != DELETED:
            raise
        raise aws_error(INVALID_REQUEST, SCHEDULED) from None
    if regions:
        response["ReplicationStatus"] = await statuses(account, await account.described(path))
    return response


async def get_value(account: Account) -> dict[str, Any]:
    """Serve GetSecretValue: return the value of one version of a secret."""
    params = account.parameters(_Get)
    return await value_of(account, params.secret_id, version_id=params.version_id, stage=params.version_stage)


async def value_of(account: Account, secret_id: str, **version: str | None) -> dict[str, Any]:
    """Return a version's value, with the fields that identify it."""

    async def read(path: str) -> dict[str, Any]:
        return await account.send(Operation.READ, f"data/{path}", {"details": True, ACCESSED: True, **version})

    try:
        path, secret = await account.found(secret_id, read)
    except NotFound as error:
        if error.field != VERSION:
            raise
        version_id, stage = version.get("version_id"), version.get("stage") or CURRENT
        selector = f"VersionId: {version_id}" if version_id else f"staging label: {stage}"
        raise missing_version_error(selector) from None
    metadata = secret["metadata"]
    return {
        **account.identity_fields(path, secret["secret"]),
        "VersionId": metadata["version_id"],
        **({"SecretString": secret["text"]} if "text" in secret else {"SecretBinary": secret["binary"]}),
        **({"VersionStages": metadata["stages"]} if metadata["stages"] else {}),
        "CreatedDate": unix_time(metadata["created_time"]),
    }


async def put_value(account: Account) -> dict[str, Any]:
    """Serve PutSecretValue: write a new version of a secret."""
    params = account.parameters(_Put)
    if not params.has_value:
        raise aws_error(INVALID_REQUEST, "You must provide either SecretString or SecretBinary.")
    path = await account.path(params.secret_id)
    response = await _write(account, path, params, stages=params.version_stages, options={"exists": True})
    given = {stage: index for index, stage in enumerate(params.version_stages or ())}
    return response | {
        "VersionStages": sorted(response["VersionStages"], key=lambda stage: given.get(stage, len(given)))
    }


async def update(account: Account) -> dict[str, Any]:
    """Serve UpdateSecret: change a secret's settings or value."""
    params = account.parameters(_Update)
    reject_unsupported(Type=params.type)
    path = await account.path(params.secret_id)
    is_kept = await _has_unmapped_alias(account, path, params.kms_key_id or "")
    settings = {"description": params.description, **_key_settings(account, params.kms_key_id, is_kept=is_kept)}
    return await _configure(account, path, params, settings, None, exists=True)


async def _has_unmapped_alias(account: Account, path: str, alias: str) -> bool:
    """Return whether a secret already uses this alias without a mapping. Terraform sends it with every update."""
    if not account.places.is_ambiguous(alias):
        return False
    try:
        secret = await account.described(path)
    except PermissionDenied:
        return False
    return account.places.key_id(secret["key"], secret.get("key_id", "")) == alias


def _key_settings(account: Account, kms_key_id: str | None, *, is_kept: bool = False) -> dict[str, str]:
    """Return the settings for a `KmsKeyId`: the transit key and, unless it is the key's ARN, the id as given.

    is_kept: the secret already has this id, so it needs no mapping.
    """
    if kms_key_id is None:
        return {}
    if kms_key_id and not kms_key_id.rpartition("/")[2].strip():  # as from "alias/$KEY"
        raise aws_error(INVALID_PARAMETER, 'KmsKeyId has no key name: add it, or send "" to use no key')
    if account.places.is_ambiguous(kms_key_id) and not is_kept:
        raise aws_error(
            INVALID_PARAMETER,
            "KmsKeyId names no transit key, because a key's name has no slash: send alias/NAME, or map this alias in"
            " aws.key_aliases in node.yaml",
        )
    key = account.places.key_of(kms_key_id)
    return (
        {"key": key, "key_id": kms_key_id} if kms_key_id and kms_key_id != account.places.key_arn(key) else {"key": key}
    )


async def _configure(
    account: Account, path: str, value: Value, settings: dict[str, Any], tags: dict[str, str] | None, *, exists: bool
) -> dict[str, Any]:
    """Write a secret's settings and tags and, if the request has a value, a version."""
    if value.has_value:
        response = await _write(account, path, value, settings=settings, tags=tags, options={"exists": exists})
        del response["VersionStages"]
        return response
    fields = {**settings, "tags": tags or None, "exists": exists, "details": True}
    return account.identity_fields(path, await account.send(Operation.UPDATE, f"metadata/{path}", fields))


async def _write(account: Account, path: str, value: Value, **members: Any) -> dict[str, Any]:
    """Write `value` as a new version of a secret, and return the response fields that identify the version.

    members: additional parameters for the KV engine.
    """
    value.checked()
    settings = {name: setting for name, setting in members.pop("settings", {}).items() if setting is not None}
    binary = None if value.secret_binary is None else base64.b64encode(value.secret_binary).decode()
    data = {
        "text": value.secret_string,
        "binary": binary,
        "version_id": value.client_request_token,
        "settings": settings or None,
        "details": True,
        **members,
    }
    response = await account.send(Operation.UPDATE, f"data/{path}", data)
    return {
        **account.identity_fields(path, response["secret"]),
        "VersionId": response["version_id"],
        "VersionStages": response["stages"],
    }


async def describe(account: Account) -> dict[str, Any]:
    """Serve DescribeSecret: return a secret's metadata without its value."""
    path, secret = await account.found(account.parameters(ById).secret_id, account.described)
    replicas = await statuses(account, secret)
    return await entry(account, path, secret) | without_none(
        VersionIdsToStages=stages_by_version(secret) or None,
        ReplicationStatus=replicas or None,
    )


async def entry(account: Account, path: str, secret: dict[str, Any]) -> dict[str, Any]:
    """Return the fields that DescribeSecret and ListSecrets share."""
    tags = [{"Key": key, "Value": value} for key, value in secret["tags"].items()]
    return {**account.identity_fields(path, secret), **rotation_of(secret["rotation"])} | without_none(
        Description=secret["description"] or None,
        KmsKeyId=account.places.key_id(secret["key"], secret.get("key_id", "")) or None,
        LastChangedDate=unix_time(secret["changed_time"]),
        DeletedDate=unix_time(secret["deleted_time"]),
        LastAccessedDate=unix_time(secret["accessed"] and f"{secret['accessed']}T00:00:00Z"),
        CreatedDate=unix_time(secret["created_time"]),
        Tags=tags if tags or secret.get("had_tags") else None,
        PrimaryRegion=await primary_region(account, secret),
    )


def stages_by_version(secret: dict[str, Any]) -> dict[str, list[str]]:
    """Return the stage labels of each version that has any."""
    by_version: dict[str, list[str]] = {}
    for label, version_id in secret["stages"].items():
        by_version.setdefault(version_id, []).append(label)
    return by_version


async def delete(account: Account) -> dict[str, Any]:
    """Serve DeleteSecret: delete a secret, with or without a recovery window."""
    params = account.parameters(_Delete)
    days, force = params.recovery_window_in_days, params.force_delete_without_recovery
    if force and days is not None:
        raise aws_error(
            INVALID_PARAMETER, "You can't use ForceDeleteWithoutRecovery in conjunction with RecoveryWindowInDays."
        )
    if days is not None and not 7 <= days <= 30:
        raise aws_error(INVALID_PARAMETER, "The RecoveryWindowInDays value must be between 7 and 30 days (inclusive).")
    if force:
        return await _purge(account, params.secret_id)
    path, secret = await account.found(params.secret_id, account.described)
    _check_unreplicated(params.secret_id, secret)
    deleted = await account.send(Operation.DELETE, f"metadata/{path}", {"recovery_window": (days or 30) * DAY_S})
    return {**account.identity_fields(path, secret), "DeletionDate": unix_time(deleted["purge_time"])}


def _check_unreplicated(secret_id: str, secret: dict[str, Any]) -> None:
    if secret["replicas"]:
        raise aws_error(
            INVALID_PARAMETER,
            f"You can't delete secret {secret_id} that still has replica regions [{','.join(secret['replicas'])}]",
        )


async def _purge(account: Account, secret_id: str) -> dict[str, Any]:
    """Permanently delete a secret. A missing secret is not an error."""
    try:
        path, secret = await account.found(secret_id, account.described)
        _check_unreplicated(secret_id, secret)
        await account.send(Operation.UPDATE, f"purge/{path}")
    except NotFound as error:
        if error.details or secret_id.startswith("arn:"):
            raise
        path, secret = path_of(secret_id), {"id": ""}
    return {**account.identity_fields(path, secret), "DeletionDate": account.now.timestamp()}


async def restore(account: Account) -> dict[str, Any]:
    """Serve RestoreSecret: recover a secret that is scheduled for deletion."""
    path = await account.path(account.parameters(ById).secret_id)
    return account.identity_fields(path, await account.send(Operation.UPDATE, f"recover/{path}"))


async def move_stage(account: Account) -> dict[str, Any]:
    """Serve UpdateSecretVersionStage: attach, move or remove a version's stage label."""
    params = account.parameters(_MoveStage)
    path = await account.path(params.secret_id)
    data = {
        "stage": params.version_stage,
        "move_to": params.move_to_version_id,
        "remove_from": params.remove_from_version_id,
    }
    return account.identity_fields(path, await account.send(Operation.UPDATE, f"stages/{path}", data))


async def list_versions(account: Account) -> dict[str, Any]:
    """Serve ListSecretVersionIds: return one page of a secret's versions."""
    params = account.parameters(_ListVersions)
    path, secret = await account.found(params.secret_id, account.described)
    after = page_after(params.next_token) or "0"
    if not (after.isascii() and after.isdecimal()):
        raise aws_error("InvalidNextTokenException", "NextToken is invalid: send the NextToken of the previous page")
    versions = [
        version
        for version in secret["versions"]
        if version["version"] > int(after)
        and not version["destroyed"]
        and (version["stages"] or params.include_deprecated)
    ]
    page = versions[: params.max_results]
    more = encode_page_token(str(page[-1]["version"])) if len(versions) > len(page) else None
    shown = [
        without_none(
            VersionId=version["version_id"],
            VersionStages=version["stages"] or None,
            CreatedDate=unix_time(version["created_time"]),
            KmsKeyIds=[account.places.key_arn(version["key"]) if version.get("key") else DEFAULT_KEY],
        )
        for version in page
    ]
    return {**account.identity_fields(path, secret), "Versions": shown} | without_none(NextToken=more)


def page_after(token: str | None) -> str:
    """Return the cursor in a NextToken. Raises InvalidNextTokenException for an invalid token."""
    try:
        return decode_page_token(token or "")
    except InvalidArgument:
        raise aws_error(
            "InvalidNextTokenException", "NextToken is invalid: send the NextToken of the previous page"
        ) from None


async def tag(account: Account) -> dict[str, Any]:
    """Serve TagResource: add tags to a secret."""
    params = account.parameters(_TagResource)
    path = await account.path(params.secret_id)
    await account.send(Operation.PATCH, f"metadata/{path}", {"tags": tags_of(params.tags)})
    return {}


async def untag(account: Account) -> dict[str, Any]:
    """Serve UntagResource: remove tags from a secret."""
    params = account.parameters(_UntagResource)
    path = await account.path(params.secret_id)
    await account.send(Operation.PATCH, f"metadata/{path}", {"tags": dict.fromkeys(params.tag_keys)})
    return {}
