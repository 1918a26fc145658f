"""Translates OpenBao's `audit "TYPE" "PATH"` blocks into the section `audit` of node.yaml."""

from typing import Any

from holdfast.server.vault_config.reader import Block


def read_audit(top: Block) -> dict[str, Any]:
    """Return the section, which is empty if the file says nothing about audit devices."""
    devices = [_read_device(block) for block in top.blocks("audit", labelled=True, named=True)]
    allow_api_creation = top.flag("unsafe_allow_api_audit_creation")
    if allow_api_creation is None:
        allow_api_creation = not devices  # Vault allows it; a file with `audit` blocks is OpenBao's, which does not
    return ({"devices": devices} if devices else {}) | ({} if allow_api_creation else {"allow_api_creation": False})


def _read_device(block: Block) -> dict[str, Any]:
    device = {"type": block.label, "path": block.title, "description": block.text("description")}
    options: dict[str, str] = {}
    for inner in block.blocks("options", name="audit.options"):
        options |= {key: inner.text(key) for key in inner.keys}
        inner.finish()
    block.flag("local")  # every declared device is local
    block.explain("", "is now an entry of audit.devices")
    block.finish()
    return {name: value for name, value in (device | {"options": options}).items() if value}
