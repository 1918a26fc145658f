"""AWS Secrets Manager as a source. Versions are numbered by creation time, with the current one last."""

import base64
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import cache, partial
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError, NoCredentialsError, NoRegionError

from holdfast.client.local_errors import LocalError
from holdfast.client.migration.cloud import CloudSelection, settings
from holdfast.client.migration.fidelity import CURRENT
from holdfast.client.migration.model import Inventory, Item, Secret, Version
from holdfast.client.migration.snapshot.report import Finding, Severity
from holdfast.common.tls import describe_failure
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied, Unavailable

PENDING = "AWSPENDING"

NOTE = "aws:"
"""The prefix of the metadata keys that the migration adds. AWS reserves it, so no tag can collide."""


class AwsSource:
    """A `Source` for AWS Secrets Manager. `client` is a boto3 Secrets Manager client."""

    def __init__(self, client: Any, names: CloudSelection) -> None:
        self._client = client
        self._names = names
        self._known: dict[str, Mapping[str, Any]] = {}

    def inventory(self) -> Inventory:
        with _translate_errors():
            pages = self._client.get_paginator("list_secrets").paginate(IncludePlannedDeletion=True)
            listed = {
                entry["Name"]: entry for page in pages for entry in page["SecretList"] if self._names.has(entry["Name"])
            }
        self._known = {name: entry for name, entry in listed.items() if not entry.get("DeletedDate")}
        items, left_out = self._names.items(list(self._known))
        for name in sorted(listed.keys() - self._known.keys()):
            reason = "this secret is scheduled for deletion, and is not copied: restore it in AWS first, if you need it"
            left_out.append(Finding(Severity.LEFT_OUT, "deleted secret", name, reason))
        for name, secret in sorted(self._known.items()):
            if (owner := secret.get("OwningService")) or secret.get("RotationEnabled"):
                reason = f"{f'{owner} manages' if owner else 'AWS rotates'} this secret, so the copy will become stale"
                left_out.append(Finding(Severity.NOTE, "secret", name, reason))
        return Inventory(documents=[self._names.mount], items=items, left_out=left_out)

    def read(self, item: Item) -> Secret:
        description = self._known[item.source]
        with _translate_errors():
            listed = list(self._versions(description["ARN"]))
        finished = (entry for entry in listed if _stages(entry) != [PENDING])
        versions = sorted(finished, key=lambda entry: (CURRENT in _stages(entry), entry["CreatedDate"]))
        stages = {stage: number for number, entry in enumerate(versions, 1) for stage in _stages(entry)}
        notes: dict[str, str | None] = {tag["Key"]: tag.get("Value") for tag in description.get("Tags") or ()}
        if description.get("Description"):
            notes[f"{NOTE}description"] = description["Description"]
        notes[f"{NOTE}stages"] = " ".join(f"{number}={stage}" for stage, number in stages.items())
        changes = []
        if not self._names.keep_names and (name := self._names.relative_path(item.source)) != item.source:
            changes.append(f"its name is {name} (-keep-names preserves it)")
        if len(versions) < len(listed):
            changes.append(f"the {PENDING} version of an unfinished rotation is missing")
        changes += self._find_omitted_settings(description)
        return Secret(
            [self._to_version(description["ARN"], number, entry) for number, entry in enumerate(versions, 1)],
            settings(notes),
            _utc(description.get("CreatedDate")),
            stages,
            changes,
        )

    def _find_omitted_settings(self, description: Mapping[str, Any]) -> Iterator[str]:
        if description.get("KmsKeyId"):
            yield "its KMS key no longer restricts access"
        if description.get("PrimaryRegion"):
            yield "its replication to other regions is not copied"
        try:
            with _translate_errors():
                policy = self._client.get_resource_policy(SecretId=description["ARN"]).get("ResourcePolicy")
        except Unavailable:
            raise
        except HoldfastError:
            yield "any resource policy is not copied (checking for one needs secretsmanager:GetResourcePolicy)"
        else:
            if policy:
                yield "its resource policy is not copied"

    def _versions(self, arn: str) -> Iterator[Mapping[str, Any]]:
        more: dict[str, str] = {}
        while True:
            page = self._client.list_secret_version_ids(SecretId=arn, IncludeDeprecated=True, **more)
            yield from page["Versions"]
            if not page.get("NextToken"):
                return
            more = {"NextToken": page["NextToken"]}

    def _to_version(self, arn: str, number: int, entry: Mapping[str, Any]) -> Version:
        load_exact = cache(partial(self._read_value, arn, entry["VersionId"]))

        def load() -> dict[str, Any] | None:
            if (value := load_exact()) is None:
                return None
            if "binary" in value:
                return {f"{self._names.text_field}_base64": value["binary"]}
            return self._names.data(value["text"])

        return Version(number, load, _utc(entry["CreatedDate"]), id=entry["VersionId"], load_exact=load_exact)

    def _read_value(self, arn: str, version: str) -> dict[str, str] | None:
        with _translate_errors():
            try:
                value = self._client.get_secret_value(SecretId=arn, VersionId=version)
            except self._client.exceptions.ResourceNotFoundException:
                return None  # removed since the listing, or never had a value
        if "SecretBinary" in value:
            return {"binary": base64.b64encode(value["SecretBinary"]).decode()}
        return {"text": value["SecretString"]}


def _stages(version: Mapping[str, Any]) -> list[str]:
    return sorted(version.get("VersionStages") or ())


def _utc(moment: datetime | None) -> datetime | None:
    return None if moment is None else moment.astimezone(UTC)


@contextmanager
def _translate_errors() -> Iterator[None]:
    """Translate AWS errors into Holdfast errors. boto3 has already retried the transient ones."""
    try:
        yield
    except ClientError as problem:
        code = str(problem.response.get("Error", {}).get("Code", ""))
        if code == "ResourceNotFoundException":
            raise NotFound("the secret no longer exists in AWS") from None
        if code in (
            "AccessDeniedException",
            "DecryptionFailure",
            "UnrecognizedClientException",
            "InvalidSignatureException",
        ):
            raise PermissionDenied(
                f"AWS denied the request ({code}): the migration needs secretsmanager:ListSecrets,"
                " ListSecretVersionIds, GetSecretValue and kms:Decrypt"
            ) from None
        if code in ("ThrottlingException", "InternalServiceError", "ServiceUnavailable"):
            raise Unavailable(f"AWS is temporarily unavailable ({code})") from None
        raise HoldfastError(f"AWS returned {code}") from None
    except (NoCredentialsError, NoRegionError) as problem:
        raise LocalError(f"{problem}.".replace("..", "."), field="source") from None
    except BotoCoreError as problem:
        raise Unavailable(f"AWS cannot be reached ({describe_failure(problem)})") from None
