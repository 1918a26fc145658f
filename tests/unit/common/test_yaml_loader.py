"""Every reader of YAML answers a document that breaks the parser with its own error."""

from pathlib import Path

import pytest
import yaml

from holdfast.client.agent.functions import formats
from holdfast.client.cli.data_files.yaml_file import parse_yaml
from holdfast.client.cli.operator.drill import _shape_from_file
from holdfast.client.local_errors import LocalError
from holdfast.common.yaml_loader import load_yaml
from holdfast.core.plugin.helpers.label_selectors import parse_document
from holdfast.server.config import ConfigError
from holdfast.server.config_file import load

BROKEN = {
    "brackets": "a: " + "[\n" * 200_000,
    "braces": "a: " + "{a: " * 2000,
    "block lists": "a:\n" + "- " * 2000,
    "chain of aliases": "a0: &a0 []\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}]\n" for n in range(200)),
    "doubling merges": "a0: &a0 {k: v}\n" + "".join(f"a{n + 1}: &a{n + 1} {{<<: [*a{n}, *a{n}]}}\n" for n in range(20)),
    "cycle": "a: &a [*a]",
    "escape": r'a: "\UFFFFFFFF"',
    **{tag: f"a: !!{tag} hunter2" for tag in ("int", "float", "bool", "timestamp", "map", "set")},
}


@pytest.mark.parametrize("text", BROKEN.values(), ids=BROKEN)
def test_each_reader_rejects_broken_document(text: str, tmp_path: Path) -> None:
    file = tmp_path / "node.yaml"
    file.write_text(text)
    with pytest.raises(ConfigError, match=r"not valid YAML: .*\(line \d+, column \d+\)") as raised:
        load(file)
    assert "hunter2" not in str(raised.value)
    with pytest.raises(LocalError):
        _shape_from_file(file)
    with pytest.raises(LocalError):
        parse_yaml(text, "data.yaml")
    with pytest.raises(yaml.YAMLError):
        formats.parse_yaml(text)
    assert parse_document(text) is None


@pytest.mark.parametrize("value", ["2026-13-45", "9" * 5000], ids=["date", "long number"])
def test_invalid_plain_value_gets_advice(value: str) -> None:
    with pytest.raises(yaml.YAMLError, match="quote it"):
        load_yaml(f"a: {value}")


def test_aliases_and_merges_work() -> None:
    assert load_yaml("a: &a {k: v}\nb: *a\nc: {<<: *a}") == {name: {"k": "v"} for name in "abc"}
