"""Conversion of snapshots to and from the archive format that Vault's clients inspect."""

import asyncio
import gzip
import io
import tarfile
from collections.abc import AsyncIterator, Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from holdfast.proto.errors import InvalidArgument
from holdfast.proto.snapshot_archive import Packer, unpacked

PARTS = [b"head", b"x" * 70_000, b"", b"y" * 512]


def archive(parts: Sequence[bytes]) -> bytes:
    packer = Packer()
    return b"".join([*map(packer.pack, parts), packer.end()])


def restored(sent: bytes, size: int) -> bytes:
    async def parts() -> AsyncIterator[bytes]:
        for at in range(0, len(sent), size):
            yield sent[at : at + size]

    async def main() -> bytes:
        return b"".join([piece async for piece in unpacked(parts())])

    return asyncio.run(main())


@given(st.lists(st.binary(max_size=2000), max_size=5), st.integers(1, 3000))
def test_archive_round_trips_with_any_chunking(parts: list[bytes], size: int) -> None:
    assert restored(archive(parts), size) == b"".join(parts)


def test_archive_ends_with_member_that_clients_expect() -> None:
    with tarfile.open(fileobj=io.BytesIO(archive(PARTS)), mode="r:gz") as found:
        members = found.getmembers()
        inside = [found.extractfile(member).read() for member in members]  # type: ignore[union-attr]
    assert members[-1].name == "SHA256SUMS.sealed"
    assert inside[-1]
    assert b"".join(inside[:-1]) == b"".join(PARTS)


def test_native_snapshot_file_is_accepted() -> None:
    assert restored(b"HF" + b"z" * 100, 1) == b"HF" + b"z" * 100


def test_truncated_altered_or_foreign_archive_is_rejected() -> None:
    whole = archive(PARTS)
    other = io.BytesIO()
    with tarfile.open(fileobj=other, mode="w:gz") as vaults:
        vaults.addfile(tarfile.TarInfo("meta.json"))
    changed = whole.replace(b"head", b"dead")
    for sent in (whole[:-2000], whole[:100], changed, b"\x1f\x8bno gzip", other.getvalue()):
        with pytest.raises(InvalidArgument):
            restored(sent, 1000)


def test_data_after_archive_end_is_ignored() -> None:
    assert restored(gzip.compress(gzip.decompress(archive(PARTS)) + b"more" * 1000), 1000) == b"".join(PARTS)


def test_negative_member_size_is_rejected() -> None:
    header = tarfile.TarInfo("holdfast.snapshot.00000001")
    header.size = -5
    with pytest.raises(InvalidArgument):
        restored(gzip.compress(header.tobuf(tarfile.GNU_FORMAT) + b"x" * 1024), 1000)
