"""`holdfast.toml` holds only paths, its layers set no dangerous variable, and `.env.example` yields every name."""

import contextlib
import json
from pathlib import Path
from random import Random

import pytest

from holdfast.client.cli.data_files.dotenv_parser import list_names
from holdfast.client.cli.project.file import find_project_file, load_project, parse_project
from holdfast.client.cli.project.variables import to_variables
from holdfast.client.local_errors import LocalError

VALID = '[environments]\nprod = ["secret/shop/common", "secret/shop/prod"]\n'


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        *((f'{key} = "x"\n{VALID}', f"unknown key '{key}'") for key in ("address", "ca_cert", "token", "command")),
        (f"{VALID}[run]", "unknown key 'run'"),
        (f'{VALID}address = "https://example.com"', "must be a list of paths"),
        (f'{VALID}[environments.dev]\ncommand = ["a/b"]', "must be a list of paths"),
        ('prod = ["secret/a"]', r"write \[environments\]"),
        ("", "names no environment"),
        (f"{VALID}dev = []", "must be a list of paths"),
        (f'{VALID}prod = ["a/b"]', "not valid TOML"),
        (f'{VALID}dev = ["a/b", "a/b"]', "twice"),
        (f'{VALID}"\\u001b[2J" = ["a/b"]', "needs a name"),
        (f"{VALID}dev = {json.dumps([f'a/{number}' for number in range(101)])}", "more than 100"),
        *(
            (f"{VALID}dev = [{json.dumps(path)}]", "not the path of a secret")
            for path in ("secret", "secret/a/", "/secret/a", "https://host/a", "secret/../sys", "secret/a ", "a/b\n")
        ),
    ],
)
def test_anything_but_paths_is_rejected(text: str, reason: str) -> None:
    with pytest.raises(LocalError, match=reason):
        parse_project(text, "file")


def test_generated_file_round_trips_and_damaged_one_never_crashes() -> None:
    rng = Random(0)
    for _ in range(500):
        paths = [f"secret/{''.join(rng.choices('ab/é#.', k=2))}x{number}".replace("/", "/s") for number in range(4)]
        environments = {name: tuple(rng.sample(paths, rng.randint(1, 4))) for name in rng.sample("abcd", 3)}
        text = "[environments]\n" + "".join(f"{name} = {json.dumps(layers)}\n" for name, layers in environments.items())
        assert parse_project(text, "file").environments == environments
        place = rng.randrange(len(text))
        damaged = text[:place] + rng.choice([*"[]{}\"'=.,/#\n\\ 1", "", "[" * 2000]) + text[place + rng.randrange(3) :]
        with contextlib.suppress(LocalError):
            for layers in parse_project(damaged, "file").environments.values():
                assert len(set(layers)) == len(layers) > 0
                assert all("/" in path and all(path.split("/")) for path in layers)


def test_file_is_found_only_up_to_root_of_repository(tmp_path: Path) -> None:
    inner = tmp_path / "repository/service"
    inner.mkdir(parents=True)
    (tmp_path / "holdfast.toml").touch()
    (inner.parent / ".git").touch()
    with pytest.raises(LocalError, match="there is no holdfast"):
        find_project_file(inner)
    (inner.parent / "holdfast.toml").write_bytes(VALID.replace("\n", "\r\n").encode("utf-8-sig"))
    with contextlib.chdir(inner):
        assert load_project().layers_of("prod") == ("secret/shop/common", "secret/shop/prod")
    (inner.parent / ".git").unlink()
    with pytest.raises(LocalError, match="there is no holdfast"):
        find_project_file(inner)


@pytest.mark.parametrize(
    "key",
    ["VAULT_ADDR", "HOLDFAST_TOKEN", "BAO_CACERT", "https_proxy", "Path", "LD-PRELOAD", "npm_config_script_shell"],
)
def test_layer_cannot_choose_an_address_or_code(key: str) -> None:
    with pytest.raises(LocalError, match="cannot set"):
        to_variables({key: "x"})


def test_keys_keep_their_case_and_never_collide() -> None:
    assert to_variables({"db": 1, "DB": 2, "LD_SDK_KEY": 3, "a.b": 4}) == {"db": 1, "DB": 2, "LD_SDK_KEY": 3, "a_b": 4}
    with pytest.raises(LocalError, match="both the variable a_b"):
        to_variables({"a-b": 1, "a_b": 2})
    for key in ("", "2fa"):
        with pytest.raises(LocalError, match="not a valid variable name"):
            to_variables({key: 1})


def test_example_file_yields_every_name_whatever_its_values() -> None:
    rng = Random(0)
    endings = ["", " # note", "=", "=<your key>", "=$HOME", "=${UNSET}", "=it's", '="a\nHIDDEN=b"', "='' # x", " = a b"]
    for _ in range(300):
        names = rng.sample(["A", "b_c", "export_dir", "D1", "TF_VAR_x"], rng.randint(1, 5))
        lines = [rng.choice(["", "export ", "  ", "# OLD=1\n", "\n"]) + name + rng.choice(endings) for name in names]
        assert list_names("\n".join(lines), "file") == names


@pytest.mark.parametrize(
    ("text", "reason"),
    [('A="x\nB=\nC="y"', "not closed"), ("A=\nfill these in", "expected NAME=VALUE"), ("# A=", "no NAME=VALUE")],
)
def test_example_file_that_could_hide_a_name_is_rejected(text: str, reason: str) -> None:
    with pytest.raises(LocalError, match=reason):
        list_names(text, "file")
