"""Stores snapshots in an S3-compatible store with boto3 (the `aws` extra) and its default credential chain.

Large files use multipart upload. Each upload is read back and hashed, regardless of the store's own checksums. Errors
include only the store's error code, because messages about signed requests may contain keys.
"""

import base64
import hashlib
import importlib
import logging
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from holdfast.common.tls import configure_botocore, describe_failure
from holdfast.proto.errors import Unavailable
from holdfast.server.config import ConfigError
from holdfast.server.snapshots.snapshot_config import S3Settings
from holdfast.server.snapshots.targets import BACKUP_SUFFIXES, READ_BYTES, Stored, newest_first, read_name

PART_BYTES = 16 * 1024 * 1024
ATTEMPTS = 4
CONNECT_S, READ_S = 10, 60


class S3Target:
    """A snapshot target at a bucket and prefix."""

    def __init__(self, bucket: str, prefix: str, settings: S3Settings) -> None:
        """Raises ConfigError if boto3 is missing or the settings are invalid. Credentials are not needed yet."""
        try:
            boto3 = importlib.import_module("boto3")
            unsigned = importlib.import_module("botocore").UNSIGNED
            core = importlib.import_module("botocore.config")
            self._errors = importlib.import_module("botocore.exceptions")
            transfer = importlib.import_module("boto3.s3.transfer")
            self._upload_failed = importlib.import_module("boto3.exceptions").S3UploadFailedError
        except ImportError:
            raise ConfigError(
                "snapshots.target: an S3 store needs boto3: pip install 'holdfast-secrets[aws]'"
            ) from None
        for name in ("boto3", "botocore", "s3transfer", "urllib3"):
            logging.getLogger(name).setLevel(logging.WARNING)  # lower levels log signed headers
        self._bucket = bucket
        self._check_upload_id: str | None = None
        """The upload that `check_writable` began and could not abort."""
        self._prefix = f"{prefix}/" if prefix else ""
        encryption = {"ServerSideEncryption": settings.server_side_encryption, "SSEKMSKeyId": settings.kms_key_id}
        self._encryption = {name: value for name, value in encryption.items() if value}
        self._parts = transfer.TransferConfig(
            multipart_threshold=PART_BYTES, multipart_chunksize=PART_BYTES, max_concurrency=2
        )
        self._settings = settings
        self._config = core.Config(
            s3={"addressing_style": "path" if settings.path_style else "auto"},
            retries={"max_attempts": ATTEMPTS, "mode": "standard"},
            connect_timeout=CONNECT_S,
            read_timeout=READ_S,
            # Not every store supports the newer checksums; `_add_digest` adds Content-MD5 instead.
            request_checksum_calculation="when_required",
            response_checksum_validation="when_required",
        )
        self._signing_client: Any = None
        self._creating = threading.Lock()
        configure_botocore()
        try:
            self._session = boto3.Session()
            self._create_client(self._config.merge(core.Config(signature_version=unsigned))).close()
        except (self._errors.BotoCoreError, ValueError) as error:
            raise ConfigError(
                f"snapshots.s3: cannot create an S3 client from these settings ({type(error).__name__})"
            ) from None

    def _create_client(self, config: Any) -> Any:
        client = self._session.client(
            "s3",
            endpoint_url=self._settings.endpoint or None,
            region_name=self._settings.region or None,
            verify=self._settings.ca_file or None,
            config=config,
        )
        for operation in ("PutObject", "UploadPart"):
            client.meta.events.register(f"before-call.s3.{operation}", _add_digest)
        return client

    @property
    def _client(self) -> Any:
        """Created once credentials are found, because a client refreshes those, but never looks for them again."""
        with self._creating:
            if self._signing_client is None:
                if self._session.get_credentials() is None:
                    raise self._errors.NoCredentialsError
                self._signing_client = self._create_client(self._config)
            return self._signing_client

    @property
    def label(self) -> str:
        return f"s3://{self._bucket}/{self._prefix}".removesuffix("/")

    def stored(self, cluster_id: str) -> list[Stored]:
        return newest_first([read_name(name, size, cluster_id) for name, size in self._list_sizes().items()])

    def has_backups(self) -> bool:
        """Ignore longer prefixes, which may be the targets of other clusters."""
        return any(name.endswith(BACKUP_SUFFIXES) and "/" not in name for name in self._list_sizes())

    def _list_sizes(self) -> dict[str, int]:

        def listed() -> list[dict[str, Any]]:
            pages = self._client.get_paginator("list_objects_v2").paginate(Bucket=self._bucket, Prefix=self._prefix)
            return [entry for page in pages for entry in page.get("Contents", ())]

        entries = self._translated("list", listed)
        return {str(entry["Key"]).removeprefix(self._prefix): int(entry["Size"]) for entry in entries}

    def check_writable(self) -> None:
        """Begin an upload and abort it. A test object would stay in a bucket with versions or Object Lock."""
        client = self._translated("list", lambda: self._client)
        place = {"Bucket": self._bucket, "Key": f"{self._prefix}holdfast-check"}
        self._translated("list", lambda: client.list_objects_v2(Bucket=self._bucket, Prefix=self._prefix, MaxKeys=1))
        if self._check_upload_id is None:
            upload = self._translated("upload", lambda: client.create_multipart_upload(**place, **self._encryption))
            self._check_upload_id = upload["UploadId"]

        def abort() -> None:
            with suppress(client.exceptions.NoSuchUpload):
                client.abort_multipart_upload(**place, UploadId=self._check_upload_id)
            self._check_upload_id = None

        with suppress(Unavailable):  # snapshots are saved without this permission
            self._translated("abort", abort)

    def store(self, file: Path, name: str, sha256: bytes) -> None:
        """Upload a file, read it back, and delete it if the hash differs."""
        key = self._prefix + name
        options = {"Config": self._parts, "ExtraArgs": dict(self._encryption)}
        self._translated("upload", lambda: self._client.upload_file(str(file), self._bucket, key, **options))
        if self._translated("read back", lambda: self._hash(key)) != sha256:
            self.remove(name)
            raise Unavailable(f"{self.label} returned different data than was uploaded")

    def _hash(self, key: str) -> bytes:
        digest = hashlib.sha256()
        self._read(key, digest.update)
        return digest.digest()

    def download(self, name: str, write: Callable[[bytes], None]) -> None:
        self._translated("download", lambda: self._read(self._prefix + name, write))

    def _read(self, key: str, write: Callable[[bytes], None]) -> None:
        body = self._client.get_object(Bucket=self._bucket, Key=key)["Body"]
        try:
            while data := body.read(READ_BYTES):
                write(data)
        finally:
            body.close()

    def remove(self, name: str) -> None:
        self._translated("remove", lambda: self._client.delete_object(Bucket=self._bucket, Key=self._prefix + name))

    def _translated[T](self, what: str, action: Callable[[], T]) -> T:
        """Call `action`, and convert its errors to Unavailable without quoting their messages."""
        try:
            return action()
        except (self._errors.ClientError, self._upload_failed) as error:
            cause = error if isinstance(error, self._errors.ClientError) else error.__context__
            response = getattr(cause, "response", {})
            code = str(response.get("Error", {}).get("Code", "unknown"))
            if code == "NoSuchBucket":
                raise Unavailable(
                    f"there is no bucket {self._bucket}: create it, or correct snapshots.target"
                ) from None
            raise Unavailable(f"{self.label}: {what} was refused ({code[:64]})") from None
        except Exception as error:  # noqa: BLE001 - botocore, s3transfer, urllib3 and the OS each have a tree of their own
            raise Unavailable(f"{self.label}: {what} failed ({describe_failure(error)})") from None


def _add_digest(params: dict[str, Any], **_: object) -> None:
    """Add Content-MD5 to an upload. A bucket with Object Lock rejects uploads without a checksum."""
    body, digest = params["body"], hashlib.md5(usedforsecurity=False)
    if isinstance(body, bytes | bytearray):
        digest.update(body)
    else:
        start = body.tell()
        while data := body.read(READ_BYTES):
            digest.update(data)
        body.seek(start)
    params["headers"]["Content-MD5"] = base64.b64encode(digest.digest()).decode()
