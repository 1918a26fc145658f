"""Uses what a user's commands wrote into `tests/released/data-75fd0783.tar.gz`: a binary file, exports and contexts."""

import base64
import json
from pathlib import Path
from typing import Any

import yaml
from support.processes.command import commands, run_as_vault
from support.processes.http_node import Node

CONTEXT_ADDRESS = "127.0.7.2:18200"
"""A context's token works only at its stored address."""

_FILE = bytes(range(256)) * 8
_EXPORTED = {
    "shop/db": {"password": "no", "pin": "007", "since": "2027-01-04", "text": "line 1\nline 2 é\n"},
    "top": {"nested": {"list": [1, 2.5, True, None, "x"]}, "big": 12345678901234567890},
    "keystore": {"value_base64": base64.b64encode(_FILE).decode()},
}


def check_binary_file(node: Node, facts: dict[str, Any]) -> None:
    copy = node.root / "keystore"
    node.run("kv", "get", f"-binary={copy}", "secret/store/keystore")
    assert copy.read_bytes() == _FILE
    assert node.aws(facts["access_key"]).get_secret_value(SecretId="store/keystore")["SecretBinary"] == _FILE


def check_exports(node: Node, home: Path) -> None:
    for name, parse in (("export.json", json.loads), ("export.yaml", yaml.safe_load)):
        node.run("kv", "import", f"secret/{name}", str(home / name))
        assert {path: node.read(f"secret/data/{name}/{path}")["data"] for path in _EXPORTED} == _EXPORTED
        node.run("kv", "export", "secret/store", str(node.root / name))
        assert parse((node.root / name).read_text()) == parse((home / name).read_text()) == _EXPORTED


def check_contexts(home: Path, facts: dict[str, Any]) -> None:
    holdfast = commands({}, home)
    listed = holdfast("context list -format=json").json
    for released, current in zip(facts["contexts"], listed, strict=True):
        assert current.items() >= released.items()
    assert holdfast("kv get -field=v apps/web").out == "1"


def check_vault_command(node: Node) -> None:
    environment = {"VAULT_ADDR": f"https://127.0.0.1:{node.port}", "VAULT_CACERT": node.ca, "VAULT_TOKEN": node.token}
    assert run_as_vault(environment, node.root, "kv", "get", "-field=pin", "secret/store/shop/db").out == "007"


def check(node: Node, home: Path, facts: dict[str, Any]) -> None:
    """home: the extracted archive."""
    check_binary_file(node, facts)
    check_exports(node, home)
    check_contexts(home, facts)
    check_vault_command(node)
