"""The snapshot format that Vault's clients expect: a gzipped tar archive whose last member, SHA256SUMS.sealed, shows
that it is complete.

Holdfast's snapshot is split into several members, because tar needs the size of a member in advance.
"""

import hashlib
import io
import tarfile
import zlib
from collections.abc import AsyncIterator, Iterator
from typing import TYPE_CHECKING, BinaryIO

from holdfast.proto.snapshot_file import SnapshotDamaged

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer

_LAST = "SHA256SUMS.sealed"
_PART = "holdfast.snapshot."
_BLOCK = tarfile.BLOCKSIZE
_GZIP = 16 + zlib.MAX_WBITS
_GZIP_BEGINS = b"\x1f\x8b"
_PIECE_BYTES = 256 * 1024
"""How many bytes of a snapshot archive are decompressed at a time."""


class Packer:
    """Packs the chunks of a snapshot into an archive, without compression: encrypted data does not shrink."""

    def __init__(self) -> None:
        self._gzip = zlib.compressobj(level=0, wbits=_GZIP)
        self._sha256 = hashlib.sha256()
        self._count = 0

    def pack(self, part: bytes) -> bytes:
        """Add a chunk, and return the next bytes of the archive."""
        self._count += 1
        self._sha256.update(part)
        return self._member(f"{_PART}{self._count:08}", part)

    def end(self) -> bytes:
        """Return the last bytes of the archive."""
        last = self._member(_LAST, f"{self._sha256.hexdigest()}  holdfast.snapshot\n".encode())
        return last + self._gzip.compress(bytes(2 * _BLOCK)) + self._gzip.flush()

    def _member(self, name: str, content: bytes) -> bytes:
        header = tarfile.TarInfo(name)
        header.size, header.mode = len(content), 0o600
        return self._gzip.compress(header.tobuf(tarfile.USTAR_FORMAT) + content + bytes(-len(content) % _BLOCK))


class Unpacker:
    """Extracts the snapshot from an archive. Raises SnapshotDamaged for a foreign or corrupt archive."""

    def __init__(self) -> None:
        self._gzip = zlib.decompressobj(wbits=_GZIP)
        self._sha256 = hashlib.sha256()
        self._header = b""
        self._left = self._padding = 0
        self._last: bytes | None = None
        self._ended = False

    def unpack(self, part: bytes) -> Iterator[bytes]:
        """Yield the snapshot's bytes from the next part of the archive. Data after the archive's end is ignored."""
        while part and not self._ended:
            try:
                plain = self._gzip.decompress(part, _PIECE_BYTES)
            except zlib.error:
                raise _broken() from None
            part = self._gzip.unconsumed_tail
            yield from self._read(plain)

    def end(self) -> None:
        """Raise SnapshotDamaged unless the snapshot is complete and its checksum matches."""
        if self._last is None or self._last.split()[:1] != [self._sha256.hexdigest().encode()]:
            raise _broken()

    def _read(self, plain: bytes) -> Iterator[bytes]:
        while plain and not self._ended:
            if self._left:
                piece, plain = plain[: self._left], plain[self._left :]
                self._left -= len(piece)
                if self._last is not None:
                    self._last += piece
                else:
                    self._sha256.update(piece)
                    yield piece
            elif self._padding:
                skipped = min(self._padding, len(plain))
                self._padding, plain = self._padding - skipped, plain[skipped:]
            else:
                missing = _BLOCK - len(self._header)
                self._header, plain = self._header + plain[:missing], plain[missing:]
                if len(self._header) == _BLOCK:
                    self._begin(self._header)
                    self._header = b""

    def _begin(self, header: bytes) -> None:
        """Parse the header of the next member."""
        if not any(header):
            self._ended = True
            return
        try:
            member = tarfile.TarInfo.frombuf(header, "utf-8", "replace")
        except tarfile.HeaderError:
            raise _broken() from None
        if self._last is not None or not member.name.startswith((_PART, _LAST)):
            raise SnapshotDamaged(
                "the archive contains no Holdfast snapshot: a Vault snapshot cannot be restored here; import"
                " it with `holdfast migrate vault-snapshot` instead"
            )
        if member.name == _LAST:
            self._last = b""
        if member.size < 0 or (self._last is not None and member.size > _BLOCK):
            raise _broken()
        self._left, self._padding = member.size, -member.size % _BLOCK


async def unpacked(parts: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Yield the uploaded snapshot, whether it is in an archive or in the format that `holdfast` saves."""
    first = b""
    while len(first) < len(_GZIP_BEGINS) and (part := await anext(parts, b"")):
        first += part
    if not first.startswith(_GZIP_BEGINS):
        yield first
        async for part in parts:
            yield part
        return
    unpacker = Unpacker()
    for piece in unpacker.unpack(first):
        yield piece
    async for part in parts:
        for piece in unpacker.unpack(part):
            yield piece
    unpacker.end()


def is_archive(file: io.BufferedReader) -> bool:
    """Return whether a file that has just been opened is an archive."""
    return file.peek(len(_GZIP_BEGINS)).startswith(_GZIP_BEGINS)


def extract(file: io.BufferedReader) -> BinaryIO:
    """Return a stream of the snapshot in a file, which may be an archive. Reading it raises SnapshotDamaged."""
    return io.BufferedReader(_Extraction(file)) if is_archive(file) else file


class _Extraction(io.RawIOBase):
    """The snapshot in an archive, as a stream."""

    def __init__(self, archive: BinaryIO) -> None:
        self._pieces = _read_pieces(archive)
        self._piece = io.BytesIO()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: WriteableBuffer) -> int:
        if count := self._piece.readinto(buffer):
            return count
        self._piece = io.BytesIO(next(self._pieces, b""))
        return self._piece.readinto(buffer)


def _read_pieces(archive: BinaryIO) -> Iterator[bytes]:
    unpacker = Unpacker()
    while part := archive.read(_PIECE_BYTES):
        yield from unpacker.unpack(part)
    unpacker.end()


def _broken() -> SnapshotDamaged:
    return SnapshotDamaged("the snapshot is incomplete or corrupt: save it again, or use an older one")
