"""The parameters of KV requests. Errors name the parameter, but never its value or a key inside it."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, ClassVar

from holdfast.common.json_codec import DATA_BYTES_MAX
from holdfast.core.plugin import Base64, Boolean, Field, IfEmpty, Integer, Integers, Object, Text, Texts
from holdfast.core.plugin.fields import NullMap, Retention
from holdfast.core.plugin.forms import Metadata
from holdfast.core.plugin.helpers.azure_vault import AZURE_VAULT
from holdfast.core.plugin.helpers.merge_patch import MergedMap, merge_map
from holdfast.core.plugin.names import PAGING
from holdfast.core.plugin.presentation import Format
from holdfast.engines.kv.secret import Secret
from holdfast.engines.kv.stages import STAGES_MAX
from holdfast.proto.errors import InvalidArgument

VERSIONS_PER_REQUEST_MAX = 1000

REPLICAS_MAX = 32


@dataclass(frozen=True, kw_only=True)
class CustomMetadata(Metadata):
    """Up to 64 key-value pairs of non-empty, printable strings."""

    bytes_max: int = 64 * (128 + 512)
    key_bytes_max: int = 128
    value_bytes_max: int = 512

    def read(self, value: Any, name: str) -> Any:
        """Validate the value and return a dict of strings."""
        pairs = super().read(value, name)
        if not all(key.isprintable() and text and text.isprintable() for key, text in pairs.items()):
            raise InvalidArgument(f"{name} must not contain empty values or unprintable characters", field=name)
        return pairs


@dataclass(frozen=True, kw_only=True)
class Timestamp(Text):
    """An RFC 3339 timestamp. Defaults to None."""

    default: Any = None
    bytes_max: int = 64
    value_format: Format | None = Format.TIME
    kind: ClassVar[str] = "time"

    def read(self, value: Any, name: str) -> Any:
        """Parse the value and return a datetime in UTC."""
        text = super().read(value, name)
        if not text:
            return None
        try:
            moment = datetime.fromisoformat(text)
            if moment.tzinfo is None:
                raise ValueError
            return moment.astimezone(UTC)
        except ValueError, OverflowError:
            raise InvalidArgument(f'{name} must be a time such as "2026-03-22T02:24:06Z"', field=name) from None


@dataclass(frozen=True, kw_only=True)
class Tags(Metadata):
    """AWS and Azure tags: values may be empty, and keys and values may contain unprintable characters."""

    bytes_max: int = 50 * (512 + 1024)
    key_bytes_max: int = 512
    value_bytes_max: int = 1024


CUSTOM_METADATA = CustomMetadata("Up to 64 key-value pairs of strings. Replaces the existing custom metadata.")

TAGS = Tags("Up to 50 key-value pairs of strings. They apply to this version only.", count_max=50)

VERSION_SELECTOR: Mapping[str, Field] = {
    "version": Integer("The version number. If omitted or 0, the current version.", default=0),
    "version_id": Text("Select the version with this id.", bytes_max=64),
    "stage": Text("Select the version with this stage label.", bytes_max=256),
}

DETAILS = Boolean("Return all metadata, and a version's data as a string or bytes.", default=False)

READ: Mapping[str, Field] = {
    **VERSION_SELECTOR,
    "details": DETAILS,
    "accessed": Boolean("With `details`: record today as the secret's last access date.", default=False),
}

DETAILED: Mapping[str, Field] = {"details": DETAILS}

DELETION: Mapping[str, Field] = {
    "recovery_window": Retention(
        "How long the deleted secret can be recovered. Defaults to the mount's recovery_window."
    ),
    "recoverable": Boolean(
        "Use a recovery window of 90 days if neither the request nor the mount sets one.", default=False
    ),
}

PURGING: Mapping[str, Field] = {"deleted": Boolean("Purge the secret only if it is already deleted.", default=False)}

STAGES: Mapping[str, Field] = {
    "stage": Text("The version stage, such as AWSCURRENT.", required=True, bytes_max=256),
    "move_to": Text("The id of the version to attach the label to.", bytes_max=64),
    "remove_from": Text("The id of the version that currently has the label.", bytes_max=64),
}

VERSION: Mapping[str, Field] = {
    "version": Integer("The version to read. If omitted or 0, the current version.", default=0)
}

VERSIONS: Mapping[str, Field] = {
    "versions": Integers(
        "The numbers of the secret's versions to operate on.",
        required=True,
        minimum=1,
        count_max=VERSIONS_PER_REQUEST_MAX,
    )
}

_MAX_VERSIONS_MAX = 2**32 - 1

SETTINGS: Mapping[str, Field] = {
    "max_versions": Integer(
        "The number of versions to retain. 0 selects the default of 10.", maximum=_MAX_VERSIONS_MAX
    ),
    "cas_required": Boolean("Require options.cas (check-and-set) on every write."),
    "delete_version_after": Retention(
        'The time after which a new version is deleted, such as "720h". "0s" means never.', takes_integers=True
    ),
    "custom_metadata": CUSTOM_METADATA,
    "description": Text("A human-readable description of the secret.", default=None, bytes_max=8192),
    "key": Text(
        'A transit key that additionally encrypts new and staged versions, such as "transit/shop". Empty for none.',
        default=None,
        pattern=r"[^\x00-\x1f]+/[^/\x00-\x1f]+",
        rule="a mount path, a slash and a key name",
    ),
    "key_id": Text(
        "With `key`: the KmsKeyId that AWS clients see. Defaults to the key's ARN.", default=None, bytes_max=2048
    ),
    "replicas": Texts(
        "The clusters to replicate the secret to, by their names in sys/replication.",
        default=None,
        count_max=REPLICAS_MAX,
        if_empty=IfEmpty.NOTHING,
    ),
    "replica_key_ids": Metadata(
        "With `replicas`: the KmsKeyId that AWS clients see for each replica. It has no effect.",
        count_max=REPLICAS_MAX,
        value_bytes_max=2048,
    ),
}

DISPLAYED_SETTINGS = ("key_id", "replica_key_ids")
"""The settings that only annotate another setting for AWS clients."""

SETTINGS_PATCH: Mapping[str, Field] = {
    **SETTINGS,
    "custom_metadata": MergedMap(
        "Key-value pairs of strings to merge into the custom metadata. null removes a key, or in place of the map all"
        " keys."
    ),
    "tags": MergedMap("Like custom_metadata, but with the length limits of AWS and Azure tags. Values may be empty."),
}

EXISTS = Boolean("If true, write only if the secret exists. If false, write only if it does not exist.")

METADATA: Mapping[str, Field] = {
    **SETTINGS,
    "tags": Tags("Like custom_metadata, but with the length limits of AWS and Azure tags."),
    "exists": EXISTS,
    "details": Boolean("Return all metadata of the secret.", default=False),
}

_CAS_HELP = "Check-and-set: write only if this is the current version. 0 requires that the secret has no version."


class _NullIsZero(Integer):
    """An integer for which null is 0, instead of an omitted parameter."""

    null_is_empty = True


def _options(cas: Integer) -> Mapping[str, Field]:
    members = {"cas": cas, "exists": EXISTS}
    return {"options": Object("Options for the write, such as cas for check-and-set.", members=members)}


VAULT_OPTIONS = _options(_NullIsZero(_CAS_HELP))
"""The options of Vault's API, where a null `cas` is still a check."""

PATCH: Mapping[str, Field] = {
    "data": Object("The secret, a JSON object of at most 1 MiB.", secret=True),
    **_options(Integer(_CAS_HELP)),
}

ATTRIBUTES: Mapping[str, Field] = {
    "enabled": Boolean("Whether the version can be read."),
    "not_before": Timestamp("The time from which clients should use the version."),
    "expires": Timestamp("The time after which clients should stop using the version."),
    "content_type": Text("A label for the type of the data, such as a media type.", default=None, bytes_max=255),
    "tags": TAGS,
}

WRITE: Mapping[str, Field] = {
    **PATCH,
    "text": Text("The secret as a string, instead of data.", default=None, bytes_max=DATA_BYTES_MAX, secret=True),
    "binary": Base64("The secret as bytes, instead of data.", bytes_max=DATA_BYTES_MAX, secret=True),
    "version_id": Text(
        "The id of the new version. Repeating a write with the same id and data has no effect.", bytes_max=64
    ),
    "stages": Texts(
        "The stage labels of the new version. Defaults to AWSCURRENT.",
        count_max=STAGES_MAX,
        if_empty=IfEmpty.EVERYTHING,
    ),
    **ATTRIBUTES,
    "details": Boolean("Return all metadata of the new version.", default=False),
    "settings": Object("Settings of the secret to update in the same write.", members=SETTINGS),
}

PAGE: Mapping[str, Field] = {
    "after": Text("The last key of the previous page."),
    "limit": PAGING["limit"],
    "recursive": Boolean("List the paths of all secrets at any depth.", default=False),
    "filtered": Boolean("Omit keys that the token can neither read nor list.", default=False),
    "more": Boolean("Report in `more` whether further keys follow this page.", default=False),
}


class _ExactNames(Texts):
    """Names of secrets. In a list, an entry of spaces or commas is a name, and so is not blank."""

    def check_blank(self, value: Any, name: str) -> bool:
        has_name = isinstance(value, list | tuple) and any(value)
        return not has_name and super().check_blank(value, name)


DETAILED_PAGE: Mapping[str, Field] = {
    **PAGE,
    "details": Boolean("Return the metadata of each secret in `secrets`.", default=False),
    "deleted": Boolean("With `details`: if true, list only recoverable deleted secrets; if false, only the others."),
    "prefixes": Texts(
        "With `recursive`: list only the paths that begin with one of these prefixes.",
        verbatim=True,
        count_max=100,
        if_empty=IfEmpty.EVERYTHING,
    ),
    "names": _ExactNames(
        "With `details`: list only these secrets, in this order and in one page.",
        verbatim=True,
        count_max=100,
        if_empty=IfEmpty.EVERYTHING,
    ),
    "sort_key": Text(
        "With `details`: return only this field of each secret, in `sort_keys`, instead of `secrets`.",
        choices=("created_time", "changed_time", "accessed"),
    ),
}

SUBKEYS: Mapping[str, Field] = {
    **VERSION,
    "depth": Integer("The number of nesting levels to return. 0 means all.", default=0),
}


def secret_data(data: Mapping[str, Any]) -> dict[str, Any]:
    """Return the `data` object of a patch request. It is required, but may be empty."""
    value = data["data"]
    if value is None or isinstance(value, NullMap):
        raise InvalidArgument('no data provided: send the secret as the object "data"', field="data")
    assert isinstance(value, dict)
    return value


MOUNT_SETTINGS: Mapping[str, Field] = {
    "max_versions": Integer(
        "The default number of versions to retain for each secret. 0 means 10.", maximum=_MAX_VERSIONS_MAX
    ),
    "cas_required": Boolean("Require options.cas (check-and-set) on every write to any secret."),
    "delete_version_after": Retention(
        'The default time after which a new version is deleted. "0s" means never.', takes_integers=True
    ),
    "recovery_window": Retention('How long a deleted secret can be recovered. "0s" disables recovery.'),
    "purge_protection": Boolean(
        "Forbid permanent removal during the recovery window. Cannot be disabled once enabled."
    ),
    "azure_vault": AZURE_VAULT,
}


def merge_custom_metadata(data: Mapping[str, Any], secret: Secret) -> dict[str, str] | None:
    """Return the secret's custom metadata after a merge patch (RFC 7396), or None if the request has no patch.

    Raise InvalidArgument for invalid keys or values, or too many keys.
    """
    uses_tags = data["custom_metadata"] is None or (data["tags"] and not data["custom_metadata"])
    name, form = ("tags", TAGS) if uses_tags else ("custom_metadata", CUSTOM_METADATA)
    if data[name] is None:
        return None
    form.read({key: value for key, value in data[name].items() if value is not None}, name)
    merged = merge_map(secret.custom_metadata, data[name])
    if len(merged) > max(form.count_max, len(secret.custom_metadata)):  # another protocol may have written more
        raise InvalidArgument(f"{name} can have at most {form.count_max} keys", field=name)
    return merged


def settings(data: Mapping[str, Any], declared: Mapping[str, Field] = SETTINGS) -> dict[str, Any]:
    """Return the settings that a request changes, keyed by the field names of `Secret` and `MountSettings`."""
    names = {"delete_version_after": "delete_version_after_s", "recovery_window": "recovery_window_s"}
    return {names.get(name, name): data[name] for name in declared if data[name] is not None}
