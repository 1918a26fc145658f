"""The `snapshots` section of node.yaml, which configures scheduled snapshots."""

from collections.abc import Iterator
from pathlib import Path
from typing import Literal
from urllib.parse import urlsplit

import msgspec

from holdfast.common.durations import NEEDS_UNIT, lacks_unit, parse_seconds, seconds

INTERVAL_S_MIN, INTERVAL_S_MAX = 10.0, 366 * 86400.0
KEEP_MAX = 100_000


class S3Settings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Settings of an S3-compatible store. Credentials come from the default AWS credential chain.

    endpoint: empty for AWS.
    path_style: whether the bucket is in the URL path instead of the host name.
    ca_file: CA certificates to trust instead of the system's.
    server_side_encryption: how the store encrypts the object; empty for the bucket's default.
    kms_key_id: the KMS key for that encryption; empty for the key that AWS manages.
    """

    endpoint: str = ""
    region: str = ""
    path_style: bool = False
    ca_file: str = ""
    server_side_encryption: Literal["", "AES256", "aws:kms", "aws:kms:dsse"] = ""
    kms_key_id: str = ""


class SnapshotSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The schedule, target and retention of snapshots.

    target: a folder, or s3://bucket/prefix.
    interval: the time between snapshots.
    keep: the number of snapshots retained. The newest is never deleted.
    keep_for: the maximum age of a snapshot; empty for no limit.
    """

    target: str
    interval: str | int | float = "24h"
    keep: int = 14
    keep_for: str | int | float = ""
    s3: S3Settings = S3Settings()

    @property
    def interval_s(self) -> float:
        """`interval` in seconds. Raises ValueError if it is not a duration."""
        return seconds(self.interval)

    @property
    def keep_for_s(self) -> float | None:
        """`keep_for` in seconds, or None if unset. Raises ValueError if it is not a duration."""
        return None if self.keep_for == "" else seconds(self.keep_for)

    @property
    def bucket(self) -> tuple[str, str] | None:
        """The bucket and the prefix of an S3 target; None for a folder."""
        if not self.target.startswith("s3://"):
            return None
        parts = urlsplit(self.target)
        return parts.netloc, parts.path.strip("/")


def resolve_paths(settings: SnapshotSettings | None, folder: Path) -> SnapshotSettings | None:
    """Return the settings with relative paths resolved against `folder`."""
    if settings is None or not settings.target:
        return settings
    s3 = settings.s3
    if s3.ca_file:
        s3 = msgspec.structs.replace(s3, ca_file=str(folder / s3.ca_file))
    target = settings.target if settings.bucket else str(folder / settings.target)
    return msgspec.structs.replace(settings, target=target, s3=s3)


def _check_times(settings: SnapshotSettings) -> Iterator[tuple[str, str]]:
    """Yield the problems of `interval` and `keep_for`. If either is too short, older snapshots are lost."""
    interval_s = 0.0
    try:
        interval_s = settings.interval_s
        if lacks_unit(settings.interval):
            yield "snapshots.interval", NEEDS_UNIT
        elif not INTERVAL_S_MIN <= interval_s <= INTERVAL_S_MAX:
            yield "snapshots.interval", "must be from 10s to 366d"
    except ValueError as error:
        yield "snapshots.interval", str(error)
    try:
        if (keep_for_s := settings.keep_for_s) is None:
            return
        if keep_for_s <= 0:
            yield "snapshots.keep_for", "must be greater than zero; omit it to retain snapshots indefinitely"
        elif parse_seconds(str(settings.keep_for), bare=False) is None:
            yield "snapshots.keep_for", NEEDS_UNIT
        elif keep_for_s < interval_s:
            yield "snapshots.keep_for", "is shorter than interval, so each snapshot would delete all earlier ones"
    except ValueError as error:
        yield "snapshots.keep_for", str(error)


def problems(settings: SnapshotSettings | None) -> list[tuple[str, str]]:
    """Return (field, problem) for every validation failure in the section."""
    if settings is None:
        return []
    errors: list[tuple[str, str]] = []
    if not settings.target:
        errors.append(("snapshots.target", "must be a folder or s3://bucket/prefix"))
    if settings.bucket is not None and not settings.bucket[0]:
        errors.append(("snapshots.target", "has no bucket name; use s3://bucket/prefix"))
    errors += _check_times(settings)
    if not 1 <= settings.keep <= KEEP_MAX:
        errors.append(("snapshots.keep", f"must be from 1 to {KEEP_MAX}"))
    endpoint = settings.s3.endpoint
    if endpoint and urlsplit(endpoint).scheme not in ("http", "https"):
        errors.append(("snapshots.s3.endpoint", "must begin with https:// (or http:// inside a trusted machine)"))
    if settings.s3.kms_key_id and not settings.s3.server_side_encryption.startswith("aws:kms"):
        errors.append(("snapshots.s3.kms_key_id", "needs server_side_encryption: aws:kms or aws:kms:dsse"))
    return errors
