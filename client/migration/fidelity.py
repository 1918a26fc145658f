"""Finds what a client of the AWS API would see changed in a copied secret: version IDs, staging labels or values."""

from collections.abc import Iterator, Mapping
from typing import Any

from holdfast.client.migration.cloud import CloudSelection
from holdfast.client.migration.model import Secret, Version
from holdfast.client.sync import Client
from holdfast.proto.errors import NotFound

CURRENT = "AWSCURRENT"

CHANGED = "changed for AWS clients:"
CHANGED_FOR_AZURE = "changed for Azure clients:"
"""Each precedes the changes in an entry's note."""


def reads_as(exact: Mapping[str, str], data: Mapping[str, Any]) -> bool:
    """Return whether the KV API returns `data` for a stored string or bytes. It does unless -text-field is set."""
    return data == ({"value_base64": exact["binary"]} if "binary" in exact else CloudSelection().data(exact["text"]))


def find_changes(client: Client, mount: str, path: str, secret: Secret, *, compare_values: bool) -> Iterator[str]:
    """Describe how the target's copy differs from a secret, in the versions that the target retains."""
    details = client.logical.read(f"{mount}/metadata/{path}", {"details": True}).data or {}
    copies = {copy["version"]: copy for copy in details["versions"]}
    versions = [version for version in secret.versions if version.number in copies]
    if renamed := [version for version in versions if copies[version.number]["version_id"] != version.id]:
        yield f"the IDs of versions {_format_numbers(renamed)} are new"
    stages = {stage: number for number, copy in copies.items() for stage in copy["stages"]}
    if moved := sorted({stage for stage, _ in stages.items() ^ secret.stages.items()}):
        yield f"the labels {' '.join(moved)} are missing or on other versions"
    if compare_values and (altered := [item for item in versions if not _has_same_value(client, mount, path, item)]):
        yield f"the values of versions {_format_numbers(altered)} are not byte for byte the same"


def _has_same_value(client: Client, mount: str, path: str, version: Version) -> bool:
    exact = version.load_exact() if version.load_exact else None
    try:
        stored = client.logical.read(f"{mount}/data/{path}", {"version": version.number, "details": True}).data or {}
    except NotFound:
        return exact is None
    return exact is not None and exact.items() <= stored.items()


def _format_numbers(versions: list[Version]) -> str:
    return " ".join(str(version.number) for version in versions)
