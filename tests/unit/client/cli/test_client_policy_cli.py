"""`holdfast policy fmt` works offline and replaces a file atomically."""

import io
import sys
from pathlib import Path

import pytest

from holdfast.client.cli.app import App
from holdfast.client.cli.main import run

ROUGH = '# web\npath "secret/data/web/*" {capabilities=["read",\n"list"]min_wrapping_ttl="1s"}'
FORMATTED = """\
# web
path "secret/data/web/*" {
  capabilities = [
    "read",
    "list",
  ]

  min_wrapping_ttl = "1s"
}
"""


def test_policy_file_is_formatted_in_place(app: App, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file, link = tmp_path / "web.hcl", tmp_path / "link.hcl"
    file.write_text(ROUGH)
    file.chmod(0o640)
    link.symlink_to(file)
    assert run(["policy", "fmt", str(link)], app) == 0
    assert file.read_text() == FORMATTED
    assert link.is_symlink()
    assert file.stat().st_mode & 0o777 == 0o640
    assert "Formatted" in capsys.readouterr().out
    assert run(["policy", "fmt", str(file)], app) == 0
    assert "already" in capsys.readouterr().out
    assert sorted(path.name for path in tmp_path.iterdir()) == ["link.hcl", "web.hcl"]


def test_standard_input_is_formatted_to_standard_output(
    app: App, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(ROUGH.encode())))
    assert run(["policy", "fmt", "-"], app) == 0
    assert capsys.readouterr().out == FORMATTED


@pytest.mark.parametrize(
    ("text", "words"),
    [('path "a" {\n  capabilities == []\n}', "line 2, column 17"), ('{"path": {}}', "JSON"), ("path ?", "column 6")],
)
def test_invalid_policy_file_is_unchanged(
    app: App, tmp_path: Path, capsys: pytest.CaptureFixture[str], text: str, words: str
) -> None:
    file = tmp_path / "web.hcl"
    file.write_text(text)
    assert run(["policy", "fmt", str(file)], app) == 1
    assert words in capsys.readouterr().err
    assert file.read_text() == text
    assert run(["policy", "fmt", str(tmp_path / "none.hcl")], app) == 1
