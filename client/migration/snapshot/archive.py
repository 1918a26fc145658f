"""The encrypted records of a snapshot: Vault's own, or Consul's snapshot or export of Vault's storage.

The file is read as a stream. Record values are spooled, still encrypted, to a temporary file without a name.
Record names include the paths of secrets, so they stay in memory.
"""

import gzip
import tempfile
from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterable
from typing import IO, Self

from holdfast.client.migration.snapshot import consul
from holdfast.client.migration.snapshot.errors import MalformedRecord, SnapshotError
from holdfast.client.migration.snapshot.raft_file import RaftFile
from holdfast.client.migration.snapshot.streams import RETAKE, Entry, Limits, join_chunks, limit_error, read_chunks
from holdfast.client.system.files import read_at

__all__ = ["Archive", "Limits"]

_GZIP_PREFIX = b"\x1f"


class Archive:
    """The encrypted records of a complete snapshot. Close it to release the temporary file.

    names: the record names, sorted.
    digest: a SHA-256 of the records in hexadecimal, which identifies the snapshot.
    raft_index: the index of Vault's last Raft entry that the snapshot includes; 0 for Consul storage.
    created: when the file was written, in Unix seconds, or 0. No checksum covers it.
    """

    consul_path: str | None = None
    """The prefix of Vault's keys in Consul; None for Raft storage."""
    sealed_file: RaftFile | None = None
    """The file with the checksums that Vault sealed; None for Consul storage."""

    def __init__(
        self, file: IO[bytes], limits: Limits, progress: Callable[[int, int], None], consul_path: str | None = None
    ) -> None:
        """Read a whole snapshot, or raise SnapshotError. `progress` receives the state bytes read and their total.

        consul_path: without it, a file of Consul is read twice, first to find the path.
        """
        self.names: list[str] = []
        self.digest = ""
        self.raft_index = 0
        self.created = 0
        self._offsets = array("Q", [0])
        self._limits = limits
        self._progress = progress
        try:
            self._spool = tempfile.TemporaryFile()  # noqa: SIM115 - closed by `close`
        except OSError as error:
            raise _spool_error(error) from None
        try:
            selection = consul.Selection(consul_path)
            self._load(file, selection)
            if self.sealed_file is None:
                self._finish_consul(file, selection)
            elif consul_path is not None:
                raise SnapshotError("the snapshot is from Vault's Raft storage: omit -consul-path.")
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Release the temporary file."""
        self._spool.raw.close()  # closing the buffer would retry a failed write

    def find(self, name: str) -> int | None:
        """Return the position of a record in `names`, or None."""
        position = bisect_left(self.names, name)
        return position if position < len(self.names) and self.names[position] == name else None

    def find_prefix(self, prefix: str) -> range:
        """Return the positions of the records whose names begin with `prefix`."""
        start = bisect_left(self.names, prefix)
        return range(start, bisect_left(self.names, True, start, key=lambda name: not name.startswith(prefix)))

    def size(self, position: int) -> int:
        """Return the number of stored bytes of a record."""
        return self._offsets[position + 1] - self._offsets[position]

    def value(self, position: int) -> bytes:
        """Return the stored bytes of a record."""
        return read_at(self._spool.fileno(), self.size(position), self._offsets[position])

    def _load(self, file: IO[bytes], selection: consul.Selection) -> None:
        stream = join_chunks(read_chunks(file))
        is_compressed = stream.peek().startswith(_GZIP_PREFIX)
        if is_compressed:
            stream = join_chunks(read_chunks(gzip.GzipFile(fileobj=stream, mode="rb")))
        if not stream.peek():
            raise SnapshotError(f"the snapshot is empty. {RETAKE}")
        if consul.is_export(stream.peek()):
            self._store(selection.select(consul.read_export(stream, self._limits)))
            return
        if not is_compressed:
            raise SnapshotError(
                "the file is not a Vault snapshot. Pass the output of `vault operator raft snapshot save`,"
                " `consul snapshot save` or `consul kv export`. If it is an export, save it as UTF-8."
            )
        raft_file = RaftFile(self._limits, self._progress, selection)
        self._store(raft_file.read(stream))
        self.created = raft_file.created
        if not raft_file.is_consul:
            self.sealed_file = raft_file
            self.raft_index = raft_file.index
            self.digest = raft_file.digest

    def _finish_consul(self, file: IO[bytes], selection: consul.Selection) -> None:
        self.consul_path = selection.resolve_path()
        if selection.path is None:
            if not file.seekable():
                raise SnapshotError(f"a pipe can be read only once: pass -consul-path={self.consul_path!r}.")
            file.seek(0)
            selection = consul.Selection(self.consul_path)
            self._load(file, selection)
        self.digest = selection.digest.hexdigest()

    def _store(self, entries: Iterable[Entry]) -> None:
        name_bytes = 0
        try:
            for name, value in entries:
                if self.names and name <= self.names[-1]:  # Vault and Consul sort by name
                    raise MalformedRecord("the records are not in ascending order")
                name_bytes += len(name.encode())
                if len(self.names) == self._limits.records:
                    raise limit_error("it has too many records", self._limits.records)
                if name_bytes > self._limits.name_bytes:
                    raise limit_error("its record names have too many bytes in total", self._limits.name_bytes)
                self.names.append(name)
                self._offsets.append(self._offsets[-1] + len(value))
                self._spool.write(value)
            self._spool.flush()
        except MalformedRecord as error:
            raise SnapshotError(f"the snapshot is corrupt or was altered: {error}. {RETAKE}") from None
        except OSError as error:
            raise _spool_error(error) from None


def _spool_error(error: OSError) -> SnapshotError:
    return SnapshotError(
        f"cannot write the encrypted records to a temporary file: {error.strerror}. Set TMPDIR to a directory with"
        " space for the uncompressed snapshot."
    )
