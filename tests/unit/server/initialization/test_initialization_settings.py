"""The `initialize` section, OpenBao's blocks, and the sources of values."""

import json
import re
from pathlib import Path
from typing import Any

import msgspec
import pytest
import yaml
from support.pytest_plugins.prerequisites import ROOT

from holdfast.proto.errors import InvalidArgument
from holdfast.proto.unseal_keys import RECORD_KEY
from holdfast.server.config import ConfigError
from holdfast.server.config_file import convert, load, parse
from holdfast.server.initialization.settings import parse_request
from holdfast.server.initialization.values import evaluate
from holdfast.storage.keys import cluster_key

NODE = """
storage "raft" {
  path    = "data"
  node_id = "a"
}
listener "tcp" {
  address     = "127.0.0.1:18200"
  tls_disable = true
}
seal "transit" {
  address    = "https://127.0.0.1:1"
  key_name   = "unseal"
  mount_path = "transit/"
  token_file = "token"
}
"""
KEYS = 'initialize_pgp_keys = ["a", "b", "c"]\ninitialize_threshold = 2\n'
HCL = """
initialize "Logins" {
  request "mount" {
    operation = "create"
    path      = "sys/auth/ci"
    data      = { type = "jwt", Mixed = { Case = [1] } }
  }
}
initialize "extra" {
  when = false
  request "mount" {
    path = { eval_source = "request", initialize_name = "Logins", request_name = "mount", field_selector = "path" }
  }
}
"""
FIRST = {"operation": "create", "path": "sys/auth/ci", "data": {"type": "jwt", "Mixed": {"Case": [1]}}}
PATH = {"eval_source": "request", "initialize_name": "Logins", "request_name": "mount", "field_selector": "path"}
BLOCKS = [
    {"Logins": {"request": [{"mount": FIRST}]}},
    {"extra": {"when": False, "request": [{"mount": {"path": PATH}}]}},
]


@pytest.mark.parametrize(
    ("name", "text"), [("b.hcl", HCL), ("b.json", json.dumps({"initialize": BLOCKS}))], ids=["hcl", "json"]
)
def test_openbao_blocks_become_ordered_requests(tmp_path: Path, name: str, text: str) -> None:
    (tmp_path / "a.hcl").write_text(NODE + KEYS)
    (tmp_path / name).write_text(text)
    assert convert(tmp_path)[0]["initialize"] == {
        "pgp_keys": ["a", "b", "c"],
        "threshold": 2,
        "requests": [{"name": "logins.mount", **FIRST}, {"name": "extra.mount", "path": PATH, "when": [False, True]}],
    }
    second = msgspec.structs.asdict(load(tmp_path).initialize.requests[1])
    request = parse_request(evaluate(second, {"logins.mount": {"request": FIRST}}))
    assert (request.path, request.is_wanted) == ("sys/auth/ci", False)


def test_openbao_blocks_need_recipients(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="initialize_pgp_keys"):
        parse(NODE + HCL, tmp_path / "a.hcl")


def with_request(**fields: Any) -> dict[str, Any]:
    return {
        "initialize": {"pgp_keys": ["a"], "requests": [{"name": "a", "path": "a"}, {"name": "b", "path": "b"} | fields]}
    }


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ({"initialize": {"pgp_keys": [], "requests": []}}, "pgp_keys: must have.*\n.*requests: must have"),
        ({"initialize": {"pgp_keys": ["a"], "threshold": 2, "requests": []}}, "initialize.threshold"),
        (with_request(name="A"), "same name"),
        (with_request(name="a/b"), "a name has"),
        (with_request(operation="write"), "operation"),
        (with_request(date={}), "unknown field"),
        (with_request(headers={"X-Vault-Wrap-TTL": ["1m"]}), "only supported header"),
        (with_request(path=PATH), "no earlier request"),
        (with_request(data={"a": [{"eval_source": "cel"}]}), "not a valid env"),
        (with_request(path={"eval_source": "env", "env_var": "A", "eval_type": "text"}), "eval_type"),
    ],
)
def test_invalid_section_is_rejected(tmp_path: Path, settings: dict[str, Any], problem: str) -> None:
    (tmp_path / "a.hcl").write_text(NODE + KEYS + HCL)
    with pytest.raises(ConfigError, match=problem):
        parse(yaml.safe_dump(convert(tmp_path)[0] | settings), tmp_path / "node.yaml")


def test_variable_is_converted_and_never_quoted(monkeypatch: pytest.MonkeyPatch) -> None:
    source = {"eval_source": "env", "env_var": "INITIAL_VALUE", "eval_type": "int", "require_present": True}
    with pytest.raises(InvalidArgument, match="INITIAL_VALUE is not set"):
        evaluate(source, {})
    monkeypatch.setenv("INITIAL_VALUE", "12")
    assert evaluate({"a": [source]}, {}) == {"a": [12]}
    monkeypatch.setenv("INITIAL_VALUE", "hunter2")
    with pytest.raises(InvalidArgument) as caught:
        evaluate(source, {})
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize("value", ["team", ["team"]])
def test_header_selects_namespace(value: object) -> None:
    assert parse_request({"headers": {"X-Vault-Namespace": value}}).namespace == "team"


def test_client_uses_the_storage_key_of_the_unseal_keys() -> None:
    assert cluster_key("seal/keys") == RECORD_KEY


def test_static_seal_is_converted_as_the_error_advises(tmp_path: Path) -> None:
    (tmp_path / "a.hcl").write_text(NODE.replace('seal "transit"', 'seal "static"') + KEYS + HCL)
    with pytest.raises(ConfigError, match="config convert"):
        load(tmp_path)
    document, notes = convert(tmp_path)
    assert document["initialize"]["requests"]
    assert any("needs auto-unseal" in note and "provider age" in note for note in notes)


@pytest.mark.parametrize(
    ("written", "value"),
    [
        *((text, text) for text in ("012345670123", "1.10", "0x1f", "12:30", "20_30", "+49", "2030-01-01", "=", "<<")),
        *((text, json.loads(text)) for text in ("0", "-15", "1.5", "2.0", "1.5e+20", "true", "null")),
        ("86_400", 86400),
        ("-1_000_000", -1000000),
    ],
)
def test_request_keeps_values_as_written(tmp_path: Path, written: str, value: object) -> None:
    (tmp_path / "a.hcl").write_text(NODE)
    document = convert(tmp_path)[0] | with_request(data={"a": ["VALUE"]}) | {"raft": {"log_tail": "TAIL"}}
    text = yaml.safe_dump(document).replace("VALUE", written).replace("TAIL", "10_000")
    config = parse(text, tmp_path / "node.yaml")
    assert config.initialize.requests[1].data == {"a": [value]}
    assert config.raft.log_tail == 10_000


@pytest.mark.parametrize(("page", "section"), [("self-initialization", "snapshots"), ("kubernetes", "backups")])
def test_documented_example_has_a_backup_target(page: str, section: str) -> None:
    blocks = re.findall(r"(?s)```yaml\n(.*?)```", (ROOT / f"docs/operations/{page}.md").read_text())
    [example] = [document for document in map(yaml.safe_load, blocks) if "initialize" in document]
    assert example[section]["target"]
