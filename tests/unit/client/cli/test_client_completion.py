"""Shell completion: commands, paths from the node, quoting and installation."""

import os
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.fakes.fake_server import TOKEN, FakeNode, Secret

from holdfast.client.cli.app import App
from holdfast.client.cli.completion import completers
from holdfast.client.cli.completion.commands import completion_lines, install, read_typed, uninstall
from holdfast.client.cli.completion.scripts import SCRIPTS
from holdfast.client.cli.main import cli, run

Completed = Callable[..., list[str]]


@pytest.fixture
def completed(node: FakeNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Completed:
    """Return the completions for a line, without their descriptions."""
    monkeypatch.setattr(completers, "CALL_S", 60.0)  # the machine may be busy
    environment = {"HOLDFAST_ADDR": node.address, "HOLDFAST_CACERT": str(node.ca_file), "HOLDFAST_TOKEN": TOKEN}

    def complete(line: str, shell: str = "zsh") -> list[str]:
        kind, *names = completion_lines(shell, read_typed(line), cli, App(environment=environment, home=tmp_path))
        return [name.partition("\t")[0] for name in names] if kind == "names" else [kind]

    return complete


def test_commands_flags_and_choices_are_completed_without_a_node(completed: Completed, node: FakeNode) -> None:
    assert completed("holdfast pol") == ["policy"]
    assert completed("holdfast kv metadata p") == ["patch", "put"]
    assert completed("holdfast kv get -fi") == ["-field="], "as Vault's users write it"
    assert completed("holdfast kv get --fi") == ["--field="]
    assert completed("holdfast kv list -rec") == ["-recursive"]
    assert completed("holdfast status -format=y") == ["-format=yaml"]
    assert completed("holdfast status -format y") == ["yaml"]
    assert completed("holdfast kv get -nonsense=s") == []
    assert node.cluster.methods() == []


def test_file_completion_is_delegated_to_shell(completed: Completed) -> None:
    for line in ("policy write p x", "kv put secret/a b=@x", "kv put secret/a @x", "status -ca-cert=x"):
        assert completed(f"holdfast {line}") == ["files"], line


def test_mounts_and_paths_of_secrets_come_from_the_node(completed: Completed, node: FakeNode) -> None:
    for path in ("my app/db", "my app/$x", "other"):
        node.cluster.secrets["secret", path] = Secret()
    assert completed("holdfast kv get s") == ["secret/"]
    assert completed("holdfast kv get -mount=s") == ["-mount=secret"]
    assert completed("holdfast secrets disable ") == ["other/", "secret/"]
    assert completed("holdfast auth disable u") == ["userpass/"]
    assert completed("holdfast kv get secret/m") == ["secret/my app/"]
    assert completed("holdfast run -secret=secret/m") == ["-secret=secret/my app/"]
    assert completed("holdfast kv get -mount secret m") == ["my app/"]
    assert completed("holdfast kv get secret/my\\ app/", "bash") == ["secret/my\\ app/\\$x", "secret/my\\ app/db"]
    assert completed('holdfast kv get "secret/my app/', "bash") == ["secret/my app/\\$x", "secret/my app/db"]


def test_limited_use_token_is_not_used(completed: Completed, node: FakeNode) -> None:
    node.cluster.secrets["secret", "a"] = Secret()
    assert completed("holdfast kv get secret/") == ["secret/a"]
    node.cluster.token_uses_limited = True
    for line in ("kv get secret/", "kv get ", "policy read ", "read secret/", "operator raft remove-peer "):
        node.cluster.calls.clear()
        assert completed(f"holdfast {line}") == []
        assert node.cluster.methods() == ["Execute"], "the question whether its uses are limited, which takes none"


def test_completion_is_silent_without_node(completed: Completed, node: FakeNode) -> None:
    node.stop()
    assert completed("holdfast kv get secret/") == []
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("HOLDFAST", "VAULT"))}
    environment |= {"_HOLDFAST_COMPLETE": "bash", "COMP_LINE": "holdfast kv get secret/", "HOLDFAST_ADDR": "nonsense:x"}
    done = subprocess.run(
        [sys.executable, "-m", "holdfast.client.cli.main"],
        env=environment,
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert done.stderr == ""
    assert done.stdout.split() in (["names"], [])


_names = st.text(st.characters(blacklist_categories=("Cc", "Cs", "Zl", "Zp")), min_size=1)


@given(_names, st.sampled_from(["", "'", '"']))
def test_bash_completion_is_quoted_to_round_trip(name: str, quote: str) -> None:
    typed = read_typed(f"holdfast kv get {quote}")
    assert read_typed(f"{quote}{typed.in_bash(name)}").word == name


def test_bash_completion_preserves_special_characters() -> None:
    names = [
        "a b",
        "$HOME",
        "`id`",
        "$(id)",
        "a'b",
        'a"b',
        "a\\b",
        "*",
        "~",
        "#x",
        "a;b|c&d",
        "é",
        "x!y",
        "{a,b}",
        "[a]",
    ]
    for quote in ("", "'", '"'):
        words = " ".join(f"{quote}{read_typed(quote).in_bash(name)}{quote}" for name in names)
        done = subprocess.run(
            ["bash", "-c", f"printf '%s\\n' {words}"], capture_output=True, text=True, timeout=60, check=True
        )
        assert done.stdout.splitlines() == names


@pytest.mark.parametrize(
    ("line", "word", "settled"),
    [
        ("x a=b", "a=b", 2),
        ("x host:8200", "host:8200", 5),
        ("x a\\=b", "a=b", 0),
        ("x 'a b", "a b", 0),
        ("x -a='b c", "-a=b c", 3),
        ("x 'a b'c", "a bc", 0),
        ("x a@b", "a@b", 1),
        ("x y ", "", 0),
    ],
)
def test_bash_replaces_text_after_last_word_break(line: str, word: str, settled: int) -> None:
    typed = read_typed(line)
    assert (typed.word, typed.prefix_length) == (word, settled)


def test_completion_install_fails_without_supported_shell(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["-autocomplete-install"], App(environment={"SHELL": "/bin/sh"}, home=tmp_path)) == 1
    assert "found no bash" in capsys.readouterr().err
    assert not list(tmp_path.iterdir())


def test_completion_installs_once_and_uninstalls(tmp_path: Path) -> None:
    (tmp_path / ".bashrc").write_text("alias ll='ls -l'")
    (tmp_path / ".config" / "fish").mkdir(parents=True)
    environment = {"SHELL": "/bin/zsh"}
    install(environment, tmp_path)
    once = (tmp_path / ".bashrc").read_text()
    assert once.startswith("alias ll='ls -l'\n")
    install(environment, tmp_path)
    assert (tmp_path / ".bashrc").read_text() == once
    assert ".holdfast-completion.zsh" in (tmp_path / ".zshrc").read_text()
    assert (tmp_path / ".config/fish/completions/holdfast.fish").read_text() == SCRIPTS["fish"]
    loaded = subprocess.run(
        ["bash", "-c", ". ~/.bashrc; complete -p holdfast"],
        env={"HOME": str(tmp_path), "PATH": os.environ["PATH"]},
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert re.search(r"-F _holdfast holdfast", loaded.stdout)
    uninstall(environment, tmp_path)
    assert (tmp_path / ".bashrc").read_text() == "alias ll='ls -l'\n"
    assert not list(tmp_path.rglob("*holdfast*"))
