"""Each kind of object in each state, and how an operator gets it back. The object is named x, and has two versions."""

from typing import Any

from support.clients.azure_in_process import Azure
from support.node.core_node import CoreNode

from holdfast.proto.errors import HoldfastError

DAYS = 30
DIGEST = "A" * 43 + "="
MOUNTS = {"secrets": "secret", "keys": "transit", "certificates": "pki"}
SETTINGS = {"secrets": "secret/config", "keys": "transit/config/recovery", "certificates": "pki/config/recovery"}
POLICY = {
    "issuer": {"name": "Self"},
    "x509_props": {"subject": "CN=x"},
    "key_props": {"kty": "EC", "exportable": False, "reuse_key": True},
    "secret_props": {"contentType": "application/x-pem-file"},
}
CREATE = {
    "secrets": ("PUT", "/secrets/x", {"value": "original"}),
    "keys": ("POST", "/keys/x/create", {"kty": "EC"}),
    "certificates": ("POST", "/certificates/x/create", {"policy": POLICY}),
}

_UNLOCK = {"deletion_allowed": True, "min_decryption_version": 2, "min_encryption_version": 2}
STATES: dict[str, list[tuple[str, str, dict[str, Any]]]] = {
    **{f"{kind} live": [] for kind in MOUNTS},
    "secrets disabled": [("update", "secret/attributes/x", {"enabled": False})],
    "secrets limited": [("update", "secret/metadata/x", {"max_versions": 1, "delete_version_after": 60})],
    "secrets withdrawn": [("delete", "secret/data/x", {})],
    "secrets deleted": [("delete", "secret/metadata/x", {"recovery_window": f"{DAYS}d"})],
    "keys disabled": [("update", "transit/versions/x/2", {"enabled": False})],
    "keys deletable": [("update", "transit/keys/x/config", _UNLOCK)],
    "keys deleted": [("update", "transit/keys/x/config", _UNLOCK), ("delete", "transit/versions/x", {})],
    "certificates disabled": [("update", "pki/managed/certificates/x/2", {"enabled": False})],
    "certificates pending": [("update", "pki/managed/certificates/x", {"issuer": "Unknown"})],
    "certificates deleted": [("delete", "pki/managed/certificates/x", {})],
}
"""The requests that lead to each state."""


async def configure(node: CoreNode, namespace: str = "", **settings: bool) -> None:
    """Write the same settings, and the retention, to the three mounts."""
    for kind, path in SETTINGS.items():
        retention = {"recovery_window": f"{DAYS}d"} if kind == "secrets" else {"days": DAYS}
        await node.ask("update", path, settings | retention, namespace=namespace)


async def _read(node: CoreNode, path: str) -> Any:
    """Return the response's data, or None if the request is rejected."""
    try:
        return await node.ask("read", path)
    except HoldfastError:
        return None


async def recover_content(azure: Azure, kind: str) -> list[Any]:
    """Undo whatever can be undone, and return something that only the original versions can produce."""
    node = azure.node
    await azure("POST", f"/deleted{kind}/x/recover")
    if kind == "secrets":
        await node.ask("update", "secret/undelete/x", {"versions": [1, 2]})
    if kind == "keys":
        await node.ask("update", "transit/keys/x/config", {"min_decryption_version": 1, "min_encryption_version": 1})
    return [await _content(node, kind, number) for number in (1, 2)]


async def _content(node: CoreNode, kind: str, number: int) -> Any:
    if kind == "secrets":
        await node.ask("update", "secret/attributes/x", {"version": number, "enabled": True})
        version = await node.ask("read", "secret/data/x", {"version": number, "details": True})
        return version["text"], version["metadata"]["hex_id"]
    if kind == "keys":
        usable = {"enabled": True, "not_before": 1, "expires": 2**33}
        version = await node.ask("update", f"transit/versions/x/{number}", usable)
        return version["id"], await node.ask("update", "transit/hmac/x", {"input": DIGEST, "key_version": number})
    version = await node.ask("update", f"pki/managed/certificates/x/{number}", {"enabled": True})
    await node.ask("update", "pki/managed/jose/sign/x", {"algorithm": "ES256", "value": DIGEST, "version": str(number)})
    return version["id"], version["certificate"]


async def is_exportable(node: CoreNode, kind: str) -> bool:
    """Return whether root can read the private key of an original version."""
    if kind == "keys":
        return any([await _read(node, f"transit/{route}/x") for route in ("export/signing-key", "backup")])
    if kind == "certificates":
        public = {v: (await node.ask("read", f"pki/managed/keys/x/{v}"))["public_key"] for v in (1, 2, "latest")}
        same = [version for version in public if public[version] == public[1]]
        return any([await _read(node, f"pki/managed/private/x/{version}") for version in same])
    return False


async def unreadable(azure: Azure) -> list[str]:
    """Return what Azure's API lists as enabled, but does not return."""
    paths = []
    for listing in (*MOUNTS, "secrets/x/versions"):
        items = (await azure("GET", f"/{listing}"))[1].get("value", ())
        urls = [item.get("id") or item["kid"] for item in items if item["attributes"]["enabled"]]
        paths += ["/" + url.split("/", 3)[3] for url in urls]
    return [path for path in paths if (await azure("GET", path))[0] != 200]
