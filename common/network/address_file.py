"""The file in which a resolver's addresses survive a restart. It is a cache: a missing or damaged one is ignored."""

import contextlib
import ipaddress
import json
import threading
from pathlib import Path

from holdfast.common.files import replace_file

_NAMES_MAX = 256

_writing = threading.Lock()


def is_numeric(host: str) -> bool:
    """Return whether a host is an IP address."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def load(file: Path) -> dict[str, list[str]]:
    """Return the addresses of each name."""
    try:
        names = json.loads(file.read_bytes())
        return {host: list(filter(is_numeric, map(str, addresses))) for host, addresses in names.items()}
    except OSError, ValueError, TypeError, AttributeError:
        return {}


def store(file: Path, host: str, addresses: list[str]) -> None:
    """Update one name, if it has changed. The next lookup repeats an update that fails or is overwritten."""
    with _writing, contextlib.suppress(OSError):
        names = load(file)
        if set(names.pop(host, ())) == set(addresses):
            return
        recent = dict([*names.items(), (host, addresses)][-_NAMES_MAX:])
        replace_file(file, json.dumps(recent).encode(), mode=0o600)
