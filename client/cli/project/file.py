"""Finds and parses `holdfast.toml`, which lists the secrets of each environment.

The file comes with a cloned repository, so it holds only paths, and anything else in it is an error.
"""

import re
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from holdfast.client.local_errors import LocalError
from holdfast.common.file_kinds import exists, is_file
from holdfast.common.text_files import decode_text

FILE_NAME = "holdfast.toml"

LAYERS_MAX = 100
"""As many secrets as one call can read."""

_FILE_BYTES_MAX = 1024 * 1024
_TABLE = "environments"
_EXAMPLE = f'[{_TABLE}] and, below it, prod = ["secret/shop/common", "secret/shop/prod"]'
_ENVIRONMENT_NAME = re.compile(r"\w[\w.-]*")


@dataclass(frozen=True)
class Project:
    """A parsed project file."""

    source: str
    """The file's path, for messages."""
    environments: Mapping[str, tuple[str, ...]]
    """The paths of each environment's layers. A key of a later layer overrides that of an earlier one."""

    def layers_of(self, environment: str) -> tuple[str, ...]:
        """Return the paths of an environment. Raises LocalError if the file does not name it."""
        if environment not in self.environments:
            raise LocalError(
                f"{self.source} has no environment {environment!r}. It has {', '.join(self.environments)}.",
                field="environment",
            )
        return self.environments[environment]


def load_project() -> Project:
    """Read the project file of the working directory. Raises LocalError, or OSError if it cannot be read."""
    path = find_project_file(Path.cwd())
    return parse_project(read_text(path), str(path))


def read_text(path: Path) -> str:
    """Read a file of the repository, which may be a link to an endless one. Raises LocalError or OSError."""
    with path.open("rb") as file:
        content = file.read(_FILE_BYTES_MAX + 1)
    if len(content) > _FILE_BYTES_MAX:
        raise LocalError(f"{path} is larger than 1 MiB. Is it the right file?")
    return decode_text(content, path, LocalError)


def find_project_file(directory: Path) -> Path:
    """Return the nearest project file, from `directory` up to the root of its Git repository. Raises LocalError.

    Outside a repository no parent is searched, because it may belong to someone else, as /tmp does.
    """
    directories = [directory, *directory.parents]
    root = next((index for index, parent in enumerate(directories) if exists(parent / ".git")), 0)
    for parent in directories[: root + 1]:
        if is_file(parent / FILE_NAME):
            return parent / FILE_NAME
    above = ", or above it in the repository" if root else ""
    raise LocalError(f"there is no {FILE_NAME} in {directory}{above}. Create one with {_EXAMPLE}.")


def parse_project(text: str, source: str) -> Project:
    """Parse a project file. Raises LocalError, which names `source`."""
    try:
        document = tomllib.loads(text)
    except (ValueError, RecursionError) as problem:
        raise LocalError(f"{source} is not valid TOML: {problem}.") from None
    environments = document.pop(_TABLE, None)
    if document:
        raise LocalError(
            f"{source} has the unknown key {next(iter(document))!r}. It can only list the paths of secrets: write"
            f" {_EXAMPLE}."
        )
    if not isinstance(environments, dict) or not environments:
        raise LocalError(f"{source} names no environment. Write {_EXAMPLE}.")
    for name, paths in environments.items():
        if fault := _find_fault(name, paths):
            raise LocalError(f"{source}: the environment {name!r} {fault}.")
    return Project(source, {name: tuple(paths) for name, paths in environments.items()})


def _find_fault(name: str, paths: object) -> str:
    """Return what is wrong with an environment, or ""."""
    if not _ENVIRONMENT_NAME.fullmatch(name):
        return "needs a name of letters, digits, dots, hyphens and underscores"
    if not isinstance(paths, list) or not paths or not all(isinstance(path, str) for path in paths):
        return 'must be a list of paths, such as ["secret/shop/common", "secret/shop/prod"]'
    if len(paths) > LAYERS_MAX:
        return f"lists more than {LAYERS_MAX} secrets"
    for index, path in enumerate(paths):
        if not _is_secret_path(path):
            return f"lists {path!r}, which is not the path of a secret. Write it as in secret/shop/prod"
        if path in paths[:index]:
            return f"lists {path} twice. Remove one"
    return ""


def _is_secret_path(path: str) -> bool:
    """Accept one spelling for each secret, so that equal text is the test for a layer that environments share."""
    segments = path.split("/")
    is_plain = all(segment not in ("", ".", "..") and segment == segment.strip() for segment in segments)
    return len(segments) > 1 and is_plain and path.isprintable()
