"""Translates OpenBao's `initialize "NAME"` blocks into the section `initialize` of node.yaml."""

from typing import Any

from holdfast.server.vault_config.reader import Block


def read_initialize(top: Block) -> dict[str, Any]:
    """Return the section, which is empty without such a block."""
    blocks = top.blocks("initialize", labelled=True)
    if not blocks:
        return {}
    requests = [request for block in blocks for request in _read_requests(block)]
    pgp_keys = top.strings("initialize_pgp_keys")
    threshold = top.integer("initialize_threshold")
    if not pgp_keys:
        top.reject(
            "initialize",
            "a cluster always has unseal keys: list their holders' OpenPGP public keys in initialize_pgp_keys",
        )
        return {}
    return {"pgp_keys": pgp_keys, **({"threshold": threshold} if threshold else {}), "requests": requests}


def _read_requests(block: Block) -> list[dict[str, Any]]:
    """Return a block's requests, named BLOCK.REQUEST. Validation of the section rejects their unknown settings."""
    requests = []
    when = block.value("when")
    for inner in block.blocks("request", labelled=True):
        request = {key: inner.value(key) for key in inner.keys} | {"name": f"{block.label}.{inner.label}"}
        if when is not None:
            request["when"] = [when, request.get("when", True)]
        requests.append(request)
    for key in block.keys:
        if key not in ("request", "when"):
            block.reject(key, "unknown setting; the block contains only request blocks and when")
    block.explain("", "is now part of initialize.requests")
    return requests
