"""Generated dotenv files, and what other programs read in them."""

import io
import json
import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from random import Random
from unittest import mock

from dotenv import dotenv_values
from support import released
from support.pytest_plugins.prerequisites import require

_PIECES = [*"abnt07 \t\n'\"\\$`#=:~!*?,-%@{}[]()é😀\xa0", "q7", " #", "'\\''", "\\\\", '\\"', "$A", "${A-x}"]
_REFERENCES = ["${A}", "${A}", "${A}", "${B}", "${A:-x}", "${C:-x y}", "${C:-}", "${C:-"]

_RELEASED_PARSER = """
import json, sys, holdfast
from holdfast.client.cli.data_files import parse_file
from holdfast.client.local_errors import LocalError

assert holdfast.__file__.startswith(sys.argv[1])
for text in json.load(sys.stdin):
    try:
        print(json.dumps(parse_file(text, "env", "file")))
    except LocalError:
        print("null")
"""


def random_file(rng: Random) -> str:
    def assignment(name: str, pieces: Sequence[str]) -> str:
        before = rng.choice(["", "", "  ", "export ", "\n# it's a note\n", "\f\n\xa0"])
        separator = rng.choices(["=", " = ", ": ", "\xa0="], [20, 3, 1, 1])[0]
        quote = rng.choice(["", "", "'", '"', '"'])
        value = "".join(rng.choices(pieces, k=rng.randrange(6)))
        after = rng.choice(["", "", "", " ", " # it's a note", "#x"])
        return f"{before}{name}{separator}{quote}{value}{quote}{after}"

    name = rng.choice(["A", "B", "B", "B", "b.c-d", "b[0]"])
    return f"{assignment('A', _PIECES)}\n{assignment(name, _PIECES + _REFERENCES * 2)}" + rng.choice(["", "\n"])


def read_with_python_dotenv(texts: Sequence[str]) -> list[dict[str, str | None]]:
    with mock.patch.dict(os.environ, clear=True):
        return [dict(dotenv_values(stream=io.StringIO(text))) for text in texts]


def read_with_release(texts: Sequence[str]) -> list[dict[str, str] | None]:
    """Return None for a file that the last release rejects."""
    environment = {**os.environ, "PYTHONPATH": str(released.source_path(released.LAST_RELEASE))}
    command = [sys.executable, "-P", "-c", _RELEASED_PARSER, environment["PYTHONPATH"]]
    output = subprocess.check_output(command, input=json.dumps(texts), env=environment, text=True)
    return [json.loads(line) for line in output.splitlines()]


def read_with_compose(texts: Sequence[str], directory: Path) -> list[dict[str, str]]:
    """Fail if Compose rejects any file. It needs no Docker daemon for this."""
    services = {}
    for number, text in enumerate(texts):
        (directory / f"{number}.env").write_bytes(text.encode())
        services[f"s{number}"] = {"image": "unused", "env_file": f"{number}.env"}
    (directory / "compose.yaml").write_text(json.dumps({"name": "test", "services": services}))
    environment = {"HOME": str(directory), "DOCKER_HOST": "unix:///nonexistent"}
    command = [require("docker-compose"), "config", "--format=json"]
    output = subprocess.check_output(command, cwd=directory, env=environment, text=True)
    resolved = json.loads(output.replace("$$", "$"))["services"]
    return [resolved[name]["environment"] for name in services]
