"""The audit device API, and the hash chain that makes removed or modified lines detectable.

A line is the entry's JSON object with one additional, final field:

    {..., "chain": {"seq": 17, "prev": "<hex>", "mac": "<hex>"}}

seq numbers a device's lines from 1. prev is the SHA-256 of the previous line without its newline, or 64 zeros for the
first. mac is HMAC-SHA-256(chain key, SHA-256(the line up to and including the comma before "mac")). Each line contains
the hash of the previous one, so the last MAC authenticates all lines, and only a key holder can compute it.
"""

import hashlib
import hmac
import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Protocol, runtime_checkable

from holdfast.core.plugin.fields import Field
from holdfast.core.plugin.helpers.crypto.keyed_hash import KeyedHash
from holdfast.proto.errors import FailedPrecondition

FIRST = "0" * 64
"""The `prev` value of a chain's first line."""

_MAC = b',"mac":"'
_NOTHING = hashlib.sha256()


class Chain:
    """The hash chain of one device.

    mac: computes the MAC of a 32-byte digest. The key itself stays in the core.
    id_: uniquely identifies this opening of the device.
    worker: the number of the worker process that writes the chain; 0 for the node's own chain.
    """

    def __init__(self, mac: Callable[[bytes], str], id_: str = "", *, worker: int = 0) -> None:
        self.worker = worker
        self._mac = mac
        self._id = id_
        self._named = b""
        self._last = b"", ""
        self.seq = 0
        self.prev = FIRST

    @property
    def id(self) -> str:
        """The chain's ID."""
        return self._id

    def name_lines(self) -> None:
        """Include the chain's ID in every line. For devices that cannot read back their last line."""
        self._named = b'"id":%b,' % json.dumps(self._id).encode()

    def start_new_chain(self) -> None:
        """Start a new chain with the next line."""
        self.seq, self.prev = 0, FIRST
        self._id += "+"
        self.name_lines()

    def resume(self, last_line: bytes) -> bool:
        """Continue after a line, and return whether its MAC is valid. If it is not, a new chain starts.

        Continuing after a forged line would authenticate it, because the next MAC covers its hash.
        """
        try:
            stored = json.loads(last_line)["chain"]
            seq, mac = int(stored["seq"]), str(stored["mac"]).encode()
        except ValueError, KeyError, TypeError, OverflowError:
            seq, mac = 0, b""
        head = last_line[: last_line.rfind(_MAC) + 1]
        expected = self._mac(hashlib.sha256(head).digest()).encode()
        if not hmac.compare_digest(mac, expected) or last_line != b'%b"mac":"%b"}}' % (head, mac):
            self.seq, self.prev = 0, FIRST
            return False
        self.seq = seq
        self.prev = hashlib.sha256(last_line).hexdigest()
        return True

    def line(self, entry: bytes) -> bytes:
        """Return the line for an entry, without a newline. Call `advance` once it is written."""
        assert entry.endswith(b"}")
        head = b'%b,"chain":{%b"seq":%d,"prev":"%b",' % (entry[:-1], self._named, self.seq + 1, self.prev.encode())
        hashed = hashlib.sha256(head)
        tail = b'"mac":"%b"}}' % self._mac(hashed.digest()).encode()
        hashed.update(tail)  # one pass computes both hashes
        line = head + tail
        self._last = line, hashed.hexdigest()
        return line

    def written(self, entries: Sequence[bytes]) -> bytes:
        """Return the newline-terminated lines for a batch and advance the chain. If the write fails, restore `seq` and
        `prev`.
        """
        lines: list[bytes] = []
        named, seq, prev = self._named.decode(), self.seq, self.prev
        for entry in entries:
            seq += 1
            about = entry[:-1]
            link = f',"chain":{{{named}"seq":{seq},"prev":"{prev}",'.encode()
            hashed = _NOTHING.copy()  # faster than creating a new hash object
            hashed.update(about)
            hashed.update(link)
            mac = f'"mac":"{self._mac(hashed.digest())}"}}}}'.encode()
            hashed.update(mac)
            prev = hashed.hexdigest()
            lines += (about, link, mac, b"\n")
        self.seq, self.prev = seq, prev
        return b"".join(lines)

    def advance(self, line: bytes) -> None:
        """Advance the chain past a line that was written."""
        self.seq += 1
        made, digest = self._last
        self.prev = digest if line is made else hashlib.sha256(line).hexdigest()


def chain_mac(key: bytes) -> Callable[[bytes], str]:
    """Return the `mac` function of a Chain for a key."""
    return KeyedHash(key).hex


class AuditSink(Protocol):
    """An open audit device.

    A device that can batch also has a `write_all` method, which stores a sequence of entries in order, all or none.
    """

    async def write(self, entry: bytes) -> None:
        """Store one entry (a JSON object on one line) as the next line of the chain.

        Return once it is as durable as the device guarantees. After an error, the device must continue as if it had
        never received the entry. If the call is cancelled, the entry may still be stored.
        """
        ...

    async def close(self) -> None:
        """Release the device's resources. Writes in flight complete or fail."""
        ...


class AuditDeviceType(Protocol):
    """A type of audit device: one module in `audit_devices/` and an entry in the registry."""

    @property
    def type(self) -> str:
        """The type name with which the audit device is enabled, such as "file"."""
        ...

    @property
    def options(self) -> Mapping[str, Field]:
        """The options that a device accepts."""
        ...

    def check(self, options: Mapping[str, str]) -> None:
        """Validate options without opening anything. Raises InvalidArgument that names the option."""
        ...

    async def open(self, options: Mapping[str, str], chain: Chain, *, node_id: str) -> AuditSink:
        """Open a device. Raises OSError or FailedPrecondition when it cannot be used on this node.

        Each worker process opens the device too, with its own chain (`Chain.worker`). Raise SingleWriter if that is
        impossible; the worker's entries then go to the node's chain.
        """
        ...


def is_discard(file_path: str) -> bool:
    """Return whether the path of a `file` device is Vault's keyword for recording nothing."""
    return file_path.lower() == "discard"


class FileLocked(FailedPrecondition):
    """Raised when a device opens a file that another device, or another process, is writing."""


class SingleWriter(Exception):
    """Raised when a worker process opens a destination that only the node's main process can write to."""


@runtime_checkable
class WritesFiles(Protocol):
    """An audit device type that writes to the node's disk."""

    def folder(self, options: Mapping[str, str], *, node_id: str) -> Path | None:
        """Return the directory that a device with these options writes to, or None if it is not on a known
        local disk."""
        ...


@runtime_checkable
class LocksFile(Protocol):
    """An audit device type whose `open` may change a file, which another program may still be writing."""

    def lock_file(self, options: Mapping[str, str], *, node_id: str) -> AbstractContextManager[None] | None:
        """Return a context that holds the file as `open` would, but leaves it as it was; None if there is no file.

        Entering it blocks, and raises OSError or FailedPrecondition.
        """
        ...


@runtime_checkable
class WritesLogFile(Protocol):
    """An audit device type whose log `sys/audit-search` can read. It names its files as the file device does."""

    def log_file(self, options: Mapping[str, str], *, node_id: str) -> Path | None:
        """Return the current file of the node's main process, or None if a device with these options has no file."""
        ...
