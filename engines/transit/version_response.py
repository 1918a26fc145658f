"""Version ids and the response format of a key version. No I/O."""

from typing import Any

from holdfast.core.plugin.helpers import version_ids
from holdfast.core.plugin.helpers.crypto.key_attributes import Attributes, unix_s
from holdfast.engines.transit.key_types import Family, public_key, public_pem
from holdfast.engines.transit.keyring import Key


def id_of(key: Key, number: int) -> str:
    """Return the globally unique id of a version."""
    return version_ids.id_of(key.id, number)


def number_of(key: Key, text: str) -> int:
    """Resolve a version id, a version number or "latest" to a version number. Raises NotFound."""
    return version_ids.number_of(key.id, key.versions, key.latest, text)


def describe_version(name: str, key: Key, number: int) -> dict[str, Any]:
    """Describe a version for a response, without secret material."""
    version, kind = key.versions[number], key.kind
    attributes = version.attributes or Attributes()
    size = key.key_size if kind.family is Family.HMAC else kind.size
    if kind.family is Family.RSA:
        size = public_key(kind, version.public).key_size  # the size can differ between versions
    return {
        "name": name,
        "id": id_of(key, number),
        "version": number,
        "latest_version": key.latest,
        "type": key.type,
        "key_bits": size * 8 if kind.family in (Family.AEAD, Family.HMAC) else size,
        "public_key": public_pem(kind, version.public) if kind.has_public_key and not key.derived else "",
        "created": unix_s(version.created),
        "updated": unix_s(attributes.updated or version.created),
        "enabled": attributes.enabled,
        "not_before": unix_s(attributes.not_before),
        "expires": unix_s(attributes.expires),
        "operations": list(attributes.operations),
        "tags": attributes.tags,
        "exportable": key.exportable,
        "hsm": bool(version.hsm),
        "separate_cbc_key": version.separate_cbc,
    }
