"""AWS Secrets Manager as a source. Versions are numbered in the order in which they were made, the current one last."""

from __future__ import annotations

import base64
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError, NoCredentialsError, NoRegionError

from holdfast.client.local_errors import LocalError
from holdfast.client.migration.cloud import Names, settings
from holdfast.client.migration.model import Inventory, Item, LeftOut, Secret, Version
from holdfast.common.tls import describe_failure
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied, Unavailable

CURRENT, PENDING = "AWSCURRENT", "AWSPENDING"

NOTE = "aws:"
"""What the names of our notes begin with, and those of tags must not."""


class AwsSource:
    """See Source. client: boto3's for Secrets Manager."""

    def __init__(self, client: Any, names: Names) -> None:
        self._client = client
        self._names = names
        self._known: dict[str, Mapping[str, Any]] = {}

    def inventory(self) -> Inventory:
        """See Source."""
        with _translated():
            pages = self._client.get_paginator("list_secrets").paginate()
            self._known = {
                one["Name"]: one for page in pages for one in page["SecretList"] if self._names.has(one["Name"])
            }
        items, left_out = self._names.items(list(self._known))
        for name, secret in sorted(self._known.items()):
            if owner := secret.get("OwningService"):
                left_out.append(LeftOut(name, f"{owner} changes it: its copy will become old"))
            elif secret.get("RotationEnabled"):
                left_out.append(LeftOut(name, "AWS rotates it: its copy will become old"))
        return Inventory(documents=[self._names.mount], items=items, left_out=left_out)

    def read(self, item: Item) -> Secret:
        """See Source."""
        known = self._known[item.source]
        with _translated():
            versions = sorted(
                self._versions(known["ARN"]), key=lambda one: (CURRENT in _stages(one), one["CreatedDate"])
            )
        stages = " ".join(f"{number}={stage}" for number, one in enumerate(versions, 1) for stage in _stages(one))
        notes: dict[str, str | None] = {tag["Key"]: tag.get("Value") for tag in known.get("Tags") or ()}
        if known.get("Description"):
            notes[f"{NOTE}description"] = known["Description"]
        notes[f"{NOTE}stages"] = stages
        return Secret(
            [
                Version(number, partial(self._data, known["ARN"], one["VersionId"]), _utc(one["CreatedDate"]))
                for number, one in enumerate(versions, 1)
            ],
            settings(notes),
            _utc(known.get("CreatedDate")),
        )

    def _versions(self, arn: str) -> Iterator[Mapping[str, Any]]:
        """Those that can be read. One that is only pending belongs to a rotation that is under way."""
        more: dict[str, str] = {}
        while True:
            page = self._client.list_secret_version_ids(SecretId=arn, IncludeDeprecated=True, **more)
            yield from (one for one in page["Versions"] if _stages(one) != [PENDING])
            if not page.get("NextToken"):
                return
            more = {"NextToken": page["NextToken"]}

    def _data(self, arn: str, version: str) -> dict[str, Any] | None:
        with _translated():
            try:
                found = self._client.get_secret_value(SecretId=arn, VersionId=version)
            except self._client.exceptions.ResourceNotFoundException:
                return None  # it was dropped meanwhile, or never had a value
        if "SecretBinary" in found:
            return {f"{self._names.text_field}_base64": base64.b64encode(found["SecretBinary"]).decode()}
        return self._names.data(found["SecretString"])


def _stages(version: Mapping[str, Any]) -> list[str]:
    return sorted(version.get("VersionStages") or ())


def _utc(moment: datetime | None) -> datetime | None:
    return None if moment is None else moment.astimezone(UTC)


@contextmanager
def _translated() -> Iterator[None]:
    """Errors of AWS as ours. boto3 has waited for what passes."""
    try:
        yield
    except ClientError as problem:
        code = str(problem.response.get("Error", {}).get("Code", ""))
        if code == "ResourceNotFoundException":
            raise NotFound("AWS has it no more") from None
        if code in (
            "AccessDeniedException",
            "DecryptionFailure",
            "UnrecognizedClientException",
            "InvalidSignatureException",
        ):
            raise PermissionDenied(
                f"AWS refuses this ({code}): it takes secretsmanager:ListSecrets, ListSecretVersionIds, GetSecretValue,"
                " and kms:Decrypt"
            ) from None
        if code in ("ThrottlingException", "InternalServiceError", "ServiceUnavailable"):
            raise Unavailable(f"AWS does not serve this now ({code})") from None
        raise HoldfastError(f"AWS answered {code}") from None
    except (NoCredentialsError, NoRegionError) as problem:
        raise LocalError(f"{problem}.".replace("..", "."), field="source") from None
    except BotoCoreError as problem:
        raise Unavailable(f"AWS cannot be reached ({describe_failure(problem)})") from None
