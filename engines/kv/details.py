"""Responses to requests that set `details`: the full metadata that AWS and Azure have and Vault's API does not."""

import base64
from datetime import datetime
from typing import Any

from holdfast.common import json_worker
from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.helpers.times import go_duration, rfc3339
from holdfast.engines.kv import last_access as accesses
from holdfast.engines.kv.effects import READ
from holdfast.engines.kv.records import DELETED, decode_secret, metadata_key, not_found, read_content, read_settings
from holdfast.engines.kv.resource_policy import check_policy
from holdfast.engines.kv.secret import MountSettings, Secret
from holdfast.engines.kv.stages import PENDING
from holdfast.engines.kv.versions import hex_id_of, id_of
from holdfast.proto.errors import FailedPrecondition, NotFound

VERSION = "version"
"""The `field` of a NotFound that concerns a version of an existing secret."""


def select_version(data: dict[str, Any], secret: Secret) -> int:
    """Return the number of the version selected by `version`, `version_id` or `stage`, by default the current version.

    Raise NotFound if it does not exist, and FailedPrecondition if the parameters select different versions.
    """
    selected: list[int | None] = [data["version"]] if data["version"] else []
    if data["version_id"]:
        selected.append(secret.number_of(data["version_id"]))
    if data["stage"]:
        selected.append(secret.labels().get(data["stage"]))
    number = selected[0] if selected else secret.current
    if number is None or None in selected or number not in secret.versions:
        raise NotFound(
            "the secret has no such version: it was never written, or was removed because of max_versions",
            field=VERSION,
        )
    if set(selected) > {number}:
        raise FailedPrecondition(
            "version, version_id and stage select different versions: send only one of them",
            details={"kind": "versions_differ"},
        )
    return number


async def select_version_to_read(ctx: HandlerContext, secret: Secret) -> int:
    """Return the version number to read, as `select_version` does, and authorize reading that version.

    If `version_id` or `stage` selects a version other than the current one, the caller's policies are checked as if the
    request had set `version` to its number. A restriction on that parameter therefore cannot be bypassed.
    """
    number = select_version(dict(ctx.data), secret)
    if number != secret.current and not ctx.data["version"]:
        await ctx.authorize(READ, implied={"version": number})
    return number


def secret_details(secret: Secret) -> dict[str, Any]:
    """Return the secret's metadata, without its versions."""
    return {
        "id": secret.id,
        "created_time": rfc3339(secret.created),
        "changed_time": rfc3339(max(secret.updated, secret.changed or secret.updated)),
        "deleted_time": _time(secret.deleted),
        "purge_time": _time(secret.purged),
        "description": secret.description,
        "replicas": list(secret.replicas),
        "key": secret.key,
        **({"key_id": secret.key_id} if secret.key_id else {}),
        **({"replica_key_ids": secret.replica_key_ids} if secret.replica_key_ids else {}),
        **({"had_tags": True} if secret.had_tags else {}),
        "tags": secret.custom_metadata,
        "current_version": secret.current,
        "stages": _stages(secret),
        "max_versions": secret.max_versions,
        **({"overrides_max_versions": True} if secret.overrides_max_versions else {}),
        "cas_required": secret.cas_required,
        "delete_version_after": go_duration(secret.delete_version_after_s),
    }


def version_details(secret: Secret, number: int) -> dict[str, Any]:
    """Return the metadata of one version."""
    version = secret.versions[number]
    version_id, attributes = id_of(secret.id, number, version), version.attributes
    return {
        "version": number,
        "version_id": version_id,
        "hex_id": hex_id_of(version_id),
        "stages": [label for label, at in secret.labels().items() if at == number],
        "created_time": rfc3339(version.created),
        "updated_time": rfc3339(attributes.updated or version.created),
        "deletion_time": _time(version.deletion),
        "destroyed": version.destroyed,
        "enabled": not attributes.disabled,
        "not_before": _time(attributes.not_before),
        "expires": _time(attributes.expires),
        "content_type": attributes.content_type,
        "tags": secret.tags_of(number),
        **({"key": version.key} if version.key else {}),
    }


def _stages(secret: Secret) -> dict[str, str]:
    """Map each stage label to its version id. The version that a rotation is about to write is already pending."""
    version_ids = {
        label: id_of(secret.id, number, secret.versions[number]) for label, number in secret.labels().items()
    }
    return {**version_ids, PENDING: secret.promised} if secret.promised else version_ids


def details_in_list(secret: Secret) -> dict[str, Any]:
    """Return the metadata of the secret and of its current version (None if it has no version)."""
    return {**secret_details(secret), "current": version_details(secret, secret.current) if secret.current else None}


def all_details(secret: Secret) -> dict[str, Any]:
    """Return the metadata of the secret and of all its versions, oldest first."""
    versions = [version_details(secret, number) for number in sorted(secret.versions)]
    return {**secret_details(secret), "versions": versions}


async def read_with_details(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a version's data as `text` or `binary` (base64), with the metadata of the version and the secret.

    Raise NotFound if the version is deleted or destroyed.
    """
    cached = await view.parsed(metadata_key(ctx), CachedDetails)
    secret = cached.secret
    if secret is None or secret.gone(ctx.now):
        raise not_found()
    await check_policy(ctx, view, secret)
    if secret.deleted is not None:
        raise FailedPrecondition("the secret is deleted: recover it to read it", details=DELETED)
    number = await select_version_to_read(ctx, secret)
    if not secret.readable(number, ctx.now):
        raise NotFound("this version is deleted or destroyed", field=VERSION)
    if ctx.data["accessed"]:
        await accesses.record_access(view, secret, ctx.now)
    content = await read_content(ctx, view, secret, number)
    value = await json_worker.parse(content.stored, content.as_text)
    return cached.respond(number, value, await read_settings(view))


class CachedDetails:
    """A cache entry: a secret's parsed metadata, and the details and derived values of its latest response.

    describes: the version number and the mount settings of that response.
    """

    __slots__ = ("derived", "describes", "details", "secret")

    cached_bytes = 5000

    def __init__(self, record: bytes | None) -> None:
        self.secret = decode_secret(record)
        self.describes: tuple[int, MountSettings] | None = None
        self.details: dict[str, Any] = {}
        self.derived: dict[Any, Any] = {}

    def respond(self, number: int, value: str | bytes, settings: MountSettings) -> Response:
        """Return the response to a read of a version. settings: the caller adds their `recovery_info` to it."""
        assert self.secret is not None, "it has a version"
        if self.describes != (number, settings):
            self.describes = number, settings
            self.derived = {}
            self.details = {"metadata": version_details(self.secret, number), "secret": secret_details(self.secret)}
        data = {"text": value} if isinstance(value, str) else {"binary": base64.b64encode(value).decode()}
        return Response(data={**data, **self.details}, derived=self.derived)


def _time(moment: datetime | None) -> str:
    return "" if moment is None else rfc3339(moment)
