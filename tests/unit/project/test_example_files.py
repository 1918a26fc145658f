"""Checks of examples/ that need no compiler. tests/installation/test_examples.py runs the programs."""

import importlib
import json
import re
from pathlib import Path

from holdfast.proto.v1 import kv_pb2

ROOT = Path(__file__).resolve().parents[3]
EXAMPLES = ROOT / "examples"


def test_go_package_is_the_only_file_option() -> None:
    """Go cannot be generated without it. Other options would move users' classes, so they belong in buf.gen.yaml."""
    options = set()
    for file in (ROOT / "proto/v1").glob("*.proto"):
        stub = importlib.import_module(f"holdfast.proto.v1.{file.stem}_pb2")
        options.add(str(stub.DESCRIPTOR.GetOptions()))
    assert options == {'go_package: "holdfast.example/client/gen/holdfastv1"\n'}


def test_service_config_retries_only_reads() -> None:
    (config,) = json.loads((EXAMPLES / "service-config.json").read_text())["methodConfig"]
    for name in config["name"]:
        method = kv_pb2.DESCRIPTOR.pool.FindMethodByName(f"{name['service']}.{name['method']}")
        assert re.search("Get|List|Read", method.name)


def test_go_code_in_the_manual_is_from_the_example() -> None:
    source = "".join(file.read_text() for file in EXAMPLES.glob("go/*.go")).replace("\t", "")
    blocks = re.findall(r"```go\n(.*?)```", (ROOT / "docs/reference/grpc.md").read_text(), re.DOTALL)
    assert blocks
    for block in blocks:
        assert block.replace("\t", "") in source


def test_npm_lock_has_hashes_and_no_registry_urls() -> None:
    packages = json.loads((EXAMPLES / "node/package-lock.json").read_text())["packages"]
    del packages[""]
    for name, package in packages.items():
        assert "integrity" in package, name
        assert "resolved" not in package, name
