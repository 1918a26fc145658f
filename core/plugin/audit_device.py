"""The contract of audit devices, and the chain that shows that no line of one was removed or changed.

A line is the entry's JSON object with one member more, `chain`, always the last:

    {..., "chain": {"seq": 17, "prev": "<hex>", "mac": "<hex>"}}

seq counts the lines of a device from 1. prev is the SHA-256 of the whole line before, without its newline; 64 zeros at
the first. mac is HMAC-SHA-256(chain key, SHA-256(the line up to and with the comma before "mac")). Since each line
holds the hash of the one before, the mac of the last line vouches for all of them, and only who holds the key can make
one.
"""

from __future__ import annotations

import hashlib
import hmac
import json
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Protocol, runtime_checkable

from holdfast.core.plugin.fields import Field
from holdfast.core.plugin.helpers.crypto.keyed_hash import KeyedHash

FIRST = "0" * 64
"""`prev` of a first line."""

_MAC = b',"mac":"'
_NOTHING = hashlib.sha256()


class Chain:
    """Links the lines of one device. mac: what the chain key says of 32 bytes; the key itself stays with the core.
    id_: names this opening of the device, unlike any other."""

    def __init__(self, mac: Callable[[bytes], str], id_: str = "") -> None:
        self._mac = mac
        self._id = id_
        self._named = b""
        self._last = b"", ""
        self.seq = 0
        self.prev = FIRST

    def name_lines(self) -> None:
        """Have every line say which chain it is of. For a device that cannot read back what it wrote."""
        self._named = b'"id":%b,' % json.dumps(self._id).encode()

    def begin_anew(self) -> None:
        """End this chain; the next line is the first of another one."""
        self.seq, self.prev = 0, FIRST
        self._id += "+"
        self.name_lines()

    def resume(self, last_line: bytes) -> bool:
        """Go on after a line. Returns whether it was made with this chain's key; if not, a new chain begins.

        To go on after a forged line would vouch for it, since the next line's mac covers its hash."""
        try:
            stored = json.loads(last_line)["chain"]
            seq, mac = int(stored["seq"]), str(stored["mac"]).encode()
        except (ValueError, KeyError, TypeError):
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
        """The line of an entry, without a newline. `advance` when it is written."""
        assert entry.endswith(b"}")
        head = b'%b,"chain":{%b"seq":%d,"prev":"%b",' % (entry[:-1], self._named, self.seq + 1, self.prev.encode())
        hashed = hashlib.sha256(head)
        tail = b'"mac":"%b"}}' % self._mac(hashed.digest()).encode()
        hashed.update(tail)  # a line is read once for both of its hashes
        line = head + tail
        self._last = line, hashed.hexdigest()
        return line

    def written(self, entries: Sequence[bytes]) -> bytes:
        """The lines of entries that are written together, each with its newline. The chain goes on after them; set
        `seq` and `prev` back if they are not written after all."""
        lines: list[bytes] = []
        named, seq, prev = self._named.decode(), self.seq, self.prev
        for entry in entries:
            seq += 1
            about = entry[:-1]
            link = f',"chain":{{{named}"seq":{seq},"prev":"{prev}",'.encode()
            hashed = _NOTHING.copy()  # costs less than a new one
            hashed.update(about)
            hashed.update(link)
            mac = f'"mac":"{self._mac(hashed.digest())}"}}}}'.encode()
            hashed.update(mac)
            prev = hashed.hexdigest()
            lines += (about, link, mac, b"\n")
        self.seq, self.prev = seq, prev
        return b"".join(lines)

    def advance(self, line: bytes) -> None:
        """The line was written: the next one follows it."""
        self.seq += 1
        made, digest = self._last
        self.prev = digest if line is made else hashlib.sha256(line).hexdigest()


def chain_mac(key: bytes) -> Callable[[bytes], str]:
    """The `mac` of a Chain under a key."""
    return KeyedHash(key).hex


class AuditSink(Protocol):
    """An open device. One that can keep several entries as cheaply as one has a method `write_all` besides: it takes a
    sequence of them and keeps all, in their order, or none."""

    async def write(self, entry: bytes) -> None:
        """Keep one entry, a JSON object on one line, as the next line of the chain. Returns when it is kept as the
        device promises, or raises; after an error the device goes on as if the entry had never been given. May be
        cancelled; the entry may be kept all the same."""
        ...

    async def close(self) -> None:
        """Let go of what is open. Entries under way are finished or fail."""
        ...


class AuditDeviceType(Protocol):
    """A kind of audit device: one file in `audit_devices/` and a line in the registry."""

    @property
    def type(self) -> str:
        """The name used to enable it, e.g. "file"."""
        ...

    @property
    def options(self) -> Mapping[str, Field]:
        """The options that a device may be given."""
        ...

    def check(self, options: Mapping[str, str]) -> None:
        """Raise InvalidArgument, naming the option, when no device can be made of the options. Opens nothing."""
        ...

    async def open(self, options: Mapping[str, str], chain: Chain, *, node_id: str) -> AuditSink:
        """Open a device. Raises OSError or FailedPrecondition when it cannot be used on this node."""
        ...


@runtime_checkable
class WritesFiles(Protocol):
    """A kind of audit device that fills a disk of the node."""

    def folder(self, options: Mapping[str, str], *, node_id: str) -> Path | None:
        """Where a device with these options writes; None when that is on no disk of the node that it knows."""
        ...
