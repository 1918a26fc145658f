"""A node's side of binary plug-ins: its settings, their checks, and the list of the files that it must have."""

import asyncio
import os
import pwd
import re
import stat
import tempfile
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import msgspec
import structlog

from holdfast.cluster.changes import IdlePause
from holdfast.cluster.raft.consensus import Consensus
from holdfast.common.files import replace_file
from holdfast.common.path_threads import call_for_path
from holdfast.core.plugin_host import catalog
from holdfast.core.plugin_host.catalog import Entry
from holdfast.core.plugin_host.process import Settings
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.config import ConfigError, NodeConfig
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

MANIFEST = "plugins.json"

_CAPABILITIES = {"CAP_CHOWN": 0, "CAP_KILL": 5, "CAP_SETGID": 6, "CAP_SETUID": 7}
_TMPDIR_BYTES_MAX = 50
"""With the names below it, a socket's path must fit in 107 bytes."""

_CHECK_TIMEOUT_S = 5.0

_log = structlog.stdlib.get_logger(__name__)


def settings(config: NodeConfig) -> Settings | None:
    """Return the settings, or None without a plugin directory. Raises ConfigError."""
    if not config.plugin_directory:
        return None
    return Settings(
        directory=Path(config.plugin_directory),
        user=None if config.plugin_allow_node_user else _find_user(config.plugin_user),
        allowed_env=frozenset(config.plugin_allowed_env),
        allow_args=config.plugin_allow_args,
        log_output=config.plugin_log_output,
        tmpdir=config.plugin_tmpdir or None,
    )


def check(config: NodeConfig) -> None:
    """Check the user of plug-ins, and their directories unless one hangs. Raises ConfigError."""
    if (found := settings(config)) is None:
        return
    with suppress(TimeoutError):
        _check_in_thread(config, found)
    if found.user is not None:
        _check_capabilities()


def settings_for_start(config: NodeConfig) -> Settings | None:
    """Like `settings`. If `check` may have skipped the directories, they must pass before each plugin starts."""
    if (found := settings(config)) is None:
        return None

    def check_directories() -> None:
        try:
            _check_directories(config, found)
        except ConfigError as error:
            raise FailedPrecondition(str(error)) from None

    try:
        _check_in_thread(config, found)
    except (TimeoutError, ConfigError) as error:
        _log.warning("plugin_directories_unchecked", reason=str(error))
        return replace(found, check_directories=check_directories)
    return found


def _check_in_thread(config: NodeConfig, found: Settings) -> None:
    call_for_path(("plugin check", found.directory), partial(_check_directories, config, found), _CHECK_TIMEOUT_S)


def _check_directories(config: NodeConfig, found: Settings) -> None:
    directory, tmpdir = found.directory.resolve(), Path(found.tmpdir or tempfile.gettempdir())
    for field, path in (("plugin_directory", directory), ("plugin_tmpdir", tmpdir)):
        if not os.path.isdir(path):
            raise ConfigError(f"{field}: {path} is not a folder that this user can access; create it")
    if len(os.fsencode(tmpdir)) > _TMPDIR_BYTES_MAX:
        raise ConfigError(f"plugin_tmpdir: {tmpdir} is too long for sockets; use at most {_TMPDIR_BYTES_MAX} bytes")
    written = {"data_dir": config.data_dir, "plugin_tmpdir": str(tmpdir)}
    if config.snapshots is not None and config.snapshots.bucket is None:
        written["snapshots.target"] = config.snapshots.target
    for field, name in written.items():
        if Path(name).resolve().is_relative_to(directory):
            raise ConfigError(f"plugin_directory: contains {field}, where the node writes; choose a separate folder")
    status, (uid, gid) = directory.stat(), found.user or (-1, -1)
    writers = stat.S_IWOTH | (stat.S_IWGRP if status.st_gid == gid else 0)
    if status.st_mode & writers or status.st_uid == uid:
        raise ConfigError(f"plugin_directory: plug-ins could write to {directory}; give it to root, with mode 0755")


def _find_user(name: str) -> tuple[int, int]:
    if numeric := re.fullmatch(r"([0-9]{1,9}):([0-9]{1,9})", name):
        uid, gid = int(numeric[1]), int(numeric[2])
    else:
        try:
            uid, gid = pwd.getpwnam(name)[2:4]
        except KeyError, ValueError:
            raise ConfigError(f"plugin_user: there is no user {name!r}; create it, or write UID:GID") from None
    if uid in (0, os.geteuid()) or gid in (0, os.getegid()):
        raise ConfigError("plugin_user: has the user or group of the node or of root; name one with its own group")
    return uid, gid


def _check_capabilities() -> None:
    found = re.search(r"^CapEff:\s*(\w+)", Path("/proc/self/status").read_text(), re.MULTILINE)
    effective = int(found[1], 16) if found else 0
    if missing := [name for name, bit in _CAPABILITIES.items() if not effective >> bit & 1]:
        raise ConfigError(f"plugin_user: the node lacks {', '.join(missing)}; add them to its ambient capabilities")


class Manifest:
    """Copies the catalog, without the values of arguments and variables, into the data folder of every node.

    `holdfastd diagnose` has neither keys nor a token, and checks the node's files against this copy.
    """

    def __init__(self, data_dir: Path, consensus: Consensus, barrier: Callable[[], Barrier]) -> None:
        self._file = data_dir / MANIFEST
        self._consensus = consensus
        self._barrier = barrier
        self._written: list[Entry] | None = None

    async def step(self) -> float:
        """Update the copy, and return the seconds until the next update. Raises Sealed."""
        entries = [
            entry.without_secrets()
            async for _, _, registration in catalog.registrations(Transaction(self._consensus, self._barrier()))
            for entry in registration.versions.values()
        ]
        if entries != self._written:
            await asyncio.to_thread(self._write, entries)
            self._written = entries
        return IdlePause(5.0)

    def _write(self, entries: list[Entry]) -> None:
        if not entries:
            self._file.unlink(missing_ok=True)
            return
        replace_file(self._file, msgspec.json.encode(entries), mode=0o600)


def read_manifest(data_dir: Path) -> list[Entry]:
    """Return the catalog as the node last saw it. Raises OSError and msgspec.DecodeError."""
    try:
        return msgspec.json.decode((data_dir / MANIFEST).read_bytes(), type=list[Entry])
    except FileNotFoundError, NotADirectoryError:
        return []
