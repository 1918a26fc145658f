"""The members of KV requests as their operations declare them. Refusals name the member, never its value or a name
inside it.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, ClassVar

from holdfast.common.json_codec import DATA_BYTES_MAX
from holdfast.core.plugin import Base64, Boolean, Duration, Field, Integer, Integers, Object, Text, Texts
from holdfast.core.plugin.forms import Metadata
from holdfast.core.plugin.names import PAGING
from holdfast.engines.kv.secret import MAX_VERSIONS_LIMIT, Secret
from holdfast.engines.kv.stages import STAGES_MAX
from holdfast.proto.errors import AlreadyExists, Conflict, InvalidArgument, NotFound

VERSIONS_PER_REQUEST_MAX = 1000

REPLICAS_MAX = 32


@dataclass(frozen=True, kw_only=True)
class CustomMetadata(Metadata):
    """Up to 64 printable strings by name, none of them empty."""

    bytes_max: int = 64 * (128 + 512)
    key_bytes_max: int = 128
    value_bytes_max: int = 512

    def read(self, value: Any, name: str) -> Any:
        """See Field: a dict of str."""
        given = super().read(value, name)
        if not all(key.isprintable() and text and text.isprintable() for key, text in given.items()):
            raise InvalidArgument(f"{name} has an empty value, or an unprintable character", field=name)
        return given


@dataclass(frozen=True, kw_only=True)
class Moment(Text):
    """A time as RFC 3339 has it; None when it is not sent."""

    default: Any = None
    bytes_max: int = 64
    kind: ClassVar[str] = "time"

    def read(self, value: Any, name: str) -> Any:
        """See Field: a datetime in UTC."""
        text = super().read(value, name)
        if not text:
            return None
        try:
            moment = datetime.fromisoformat(text)
            if moment.tzinfo is None:
                raise ValueError
            return moment.astimezone(UTC)
        except (ValueError, OverflowError):
            raise InvalidArgument(f'{name} must be a time such as "2026-03-22T02:24:06Z"', field=name) from None


@dataclass(frozen=True, kw_only=True)
class Tags(Metadata):
    """Strings by name as AWS and Azure have them: values may be empty, and neither need be printable."""

    bytes_max: int = 50 * (512 + 1024)
    key_bytes_max: int = 512
    value_bytes_max: int = 1024


CUSTOM_METADATA = CustomMetadata("Up to 64 strings by name; replaces those there are.")

TAGS = Tags("Up to 50 strings by name: the tags of the version alone. Other versions keep theirs.", count_max=50)

WHICH: Mapping[str, Field] = {
    "version": Integer("The version; 0 or nothing for the current one.", default=0),
    "version_id": Text("The version with this id.", bytes_max=64),
    "stage": Text("The version with this stage label.", bytes_max=256),
}

DETAILS = Boolean("Whether to show all that is known, and a version's data as a text or bytes.", default=False)

READ: Mapping[str, Field] = {
    **WHICH,
    "details": DETAILS,
    "accessed": Boolean(
        "With `details`: whether the secret is to show today as the day of its last access.", default=False
    ),
}

DETAILED: Mapping[str, Field] = {"details": DETAILS}

DELETION: Mapping[str, Field] = {
    "recovery_window": Duration("How long it can be recovered; for as long as the mount says where it is not said."),
    "recoverable": Boolean("Whether it can be recovered for 90 days where neither says.", default=False),
}

PURGING: Mapping[str, Field] = {
    "deleted": Boolean("Whether only a secret is removed that is deleted already.", default=False)
}

STAGES: Mapping[str, Field] = {
    "stage": Text("The stage label.", required=True, bytes_max=256),
    "move_to": Text("The id of the version that gets it.", bytes_max=64),
    "remove_from": Text("The id of the version that has it.", bytes_max=64),
}

VERSION: Mapping[str, Field] = {"version": Integer("The version to read; 0 or nothing for the current one.", default=0)}

VERSIONS: Mapping[str, Field] = {
    "versions": Integers("The numbers of the versions.", required=True, minimum=1, count_max=VERSIONS_PER_REQUEST_MAX)
}

SETTINGS: Mapping[str, Field] = {
    "max_versions": Integer("How many versions are kept; 0 for the default of 10.", maximum=MAX_VERSIONS_LIMIT),
    "cas_required": Boolean("Whether every write must send options.cas."),
    "delete_version_after": Duration('How long a new version lives, such as "720h"; "0s" for ever.'),
    "custom_metadata": CUSTOM_METADATA,
    "description": Text("What the secret is, for people.", default=None, bytes_max=8192),
    "key": Text(
        'A transit key that new versions are encrypted under in addition, such as "transit/shop"; "" for none.',
        default=None,
        pattern=r"[^\x00-\x1f]+/[^/\x00-\x1f]+",
        rule="the path of a mount, a slash and the name of a key",
    ),
    "replicas": Texts(
        "The clusters that are to have it, too, by the names that sys/replication has for them.",
        default=None,
        count_max=REPLICAS_MAX,
    ),
}

SETTINGS_PATCH: Mapping[str, Field] = {
    **SETTINGS,
    "custom_metadata": Object("Strings by name, merged into those there are; null removes one."),
    "tags": Object("The same, with as long names and values as AWS and Azure take, and values that may be empty."),
}

EXISTS = Boolean("Write only if there is a secret at this path, or only if there is none.")

METADATA: Mapping[str, Field] = {
    **SETTINGS,
    "tags": Tags("The same as custom_metadata, with as long names and values as AWS and Azure take."),
    "exists": EXISTS,
    "details": Boolean("Whether to answer with all that is known of the secret.", default=False),
}

PATCH: Mapping[str, Field] = {
    "data": Object("The secret, a JSON object of at most 1 MiB.", secret=True),
    "options": Object(
        "How it is written.",
        members={
            "cas": Integer("Write only if this is the current version; 0 if there is none."),
            "exists": EXISTS,
        },
    ),
}

ATTRIBUTES: Mapping[str, Field] = {
    "enabled": Boolean("Whether the version can be read."),
    "not_before": Moment("From when on its reader should use it."),
    "expires": Moment("Until when its reader should use it."),
    "content_type": Text("What the data is, in a word.", default=None, bytes_max=255),
    "tags": TAGS,
}

WRITE: Mapping[str, Field] = {
    **PATCH,
    "text": Text("The secret as a text, in place of data.", default=None, bytes_max=DATA_BYTES_MAX, secret=True),
    "binary": Base64("The secret as bytes, in place of data.", bytes_max=DATA_BYTES_MAX, secret=True),
    "version_id": Text("The id of the new version. Sent again with the same data, nothing changes.", bytes_max=64),
    "stages": Texts("Its stage labels; AWSCURRENT where none is said.", count_max=STAGES_MAX),
    **ATTRIBUTES,
    "details": Boolean("Whether to answer with all that is known of the new version.", default=False),
    "settings": Object("Settings of the secret that are changed with it.", members=SETTINGS),
}

PAGE: Mapping[str, Field] = {
    "after": Text("The last name of the page before."),
    "limit": PAGING["limit"],
    "recursive": Boolean("Whether to give the paths of all secrets at any depth.", default=False),
    "filtered": Boolean("Whether to leave out what the token may neither read nor list.", default=False),
    "more": Boolean("Whether to say, in `more`, if other names follow these.", default=False),
}

DETAILED_PAGE: Mapping[str, Field] = {
    **PAGE,
    "details": Boolean("Whether to show all that is known of each secret, in `secrets`.", default=False),
    "deleted": Boolean("With details: only secrets that are deleted and can be recovered, or only others."),
}

SUBKEYS: Mapping[str, Field] = {**VERSION, "depth": Integer("How many levels to show; 0 for all.", default=0)}


def secret_data(data: Mapping[str, Any]) -> dict[str, Any]:
    """The object of a patch. It may be empty, and must be there."""
    value = data["data"]
    if value is None:
        raise InvalidArgument('the request has no data: send the secret as the object "data"', field="data")
    assert isinstance(value, dict)
    return value


def check_exists(wanted: bool | None, secret: Secret | None) -> None:  # noqa: FBT001  (as it was sent)
    """Raise AlreadyExists or NotFound where a secret is there and was not to be, or the other way round."""
    if wanted is False and secret is not None:
        raise AlreadyExists("a secret is stored at this path: change it, or take another path")
    if wanted and secret is None:
        raise NotFound("no secret is stored at this path")


def check_options(data: Mapping[str, Any], secret: Secret | None, *, required: bool) -> None:
    """Compare `options.cas` with the current version, 0 for a secret that has none, and `options.exists` with what is
    there. required: whether the mount requires `cas`.

    Raises Conflict, AlreadyExists or NotFound when they differ, InvalidArgument when `cas` is missing and required."""
    options = data["options"] or {}
    check_exists(options.get("exists"), secret)
    cas = options.get("cas")
    if cas is None:
        if required or (secret is not None and secret.cas_required):
            raise InvalidArgument(
                "this secret, or its mount, requires check-and-set: send options.cas with its current version",
                field="options.cas",
            )
    elif cas != (0 if secret is None else secret.current):
        raise Conflict("options.cas is not the current version: read the secret again and decide anew")


MOUNT_SETTINGS: Mapping[str, Field] = {
    "max_versions": Integer(
        "How many versions are kept of a secret that does not say; 0 for 10.", maximum=MAX_VERSIONS_LIMIT
    ),
    "cas_required": Boolean("Whether every write to any secret must send options.cas."),
    "delete_version_after": Duration('How long a new version of a secret lives that does not say; "0s" for ever.'),
    "recovery_window": Duration('How long a deleted secret can be recovered; "0s" for not at all.'),
    "purge_protection": Boolean("Whether nothing is removed for good within that time. Cannot be turned off again."),
}


def patched(data: Mapping[str, Any], secret: Secret) -> dict[str, str] | None:
    """A secret's custom metadata after a merge patch (RFC 7396); None when there is nothing to merge. Raises
    InvalidArgument for what it may not hold."""
    name, form = ("tags", TAGS) if data["custom_metadata"] is None else ("custom_metadata", CUSTOM_METADATA)
    if data[name] is None:
        return None
    form.read({key: value for key, value in data[name].items() if value is not None}, name)
    merged = {key: value for key, value in {**secret.custom_metadata, **data[name]}.items() if value is not None}
    if len(merged) > max(form.count_max, len(secret.custom_metadata)):  # another protocol may have written more
        raise InvalidArgument(f"{name} may have {form.count_max} names", field=name)
    return merged


def settings(data: Mapping[str, Any], declared: Mapping[str, Field] = SETTINGS) -> dict[str, Any]:
    """The settings that a write changes, by the names of `Secret` and `MountSettings`."""
    names = {"delete_version_after": "delete_version_after_s", "recovery_window": "recovery_window_s"}
    return {names.get(name, name): data[name] for name in declared if data[name] is not None}
