"""The parsers of the snapshot import: any input gives the right result or their own error, never another exception."""

import contextlib
import gzip
from datetime import UTC, datetime

from hypothesis import given
from hypothesis import strategies as st
from support.inputs.generated_snapshots import open_generated
from support.models.gf256_reference import evaluate

from holdfast.benchmarks.vault_snapshot.generated_vault import GeneratedVault
from holdfast.benchmarks.vault_snapshot.writer import encode_message, encode_varint, pack_archive
from holdfast.client.migration.snapshot.errors import MalformedRecord, SnapshotError
from holdfast.client.migration.snapshot.protobuf import Message
from holdfast.client.migration.snapshot.raft_file import _split_records
from holdfast.client.migration.snapshot.records import decompress
from holdfast.client.migration.snapshot.runner import run_translators
from holdfast.client.migration.snapshot.seals import combine_shares
from holdfast.client.migration.snapshot.unseal_keys import parse_keys

VAULT = GeneratedVault()
VAULT.add_secret("shop/db", [{"password": "old"}, {"password": "new"}])
VAULT.add_token()
FILE = VAULT.to_bytes()
TAR = gzip.decompress(FILE)

EDITS = st.lists(st.tuples(st.floats(0, 1), st.integers(0, 8), st.binary(max_size=8)), min_size=1, max_size=3)


def edit(data: bytes, edits: list[tuple[float, int, bytes]]) -> bytes:
    for fraction, removed, inserted in edits:
        position = int(fraction * len(data))
        data = data[:position] + inserted + data[position + removed :]
    return data


@given(EDITS, st.booleans())
def test_an_edited_file_is_rejected_or_has_the_same_records(edits: list, before_compression: bool) -> None:
    content = gzip.compress(edit(TAR, edits), 1) if before_compression else edit(FILE, edits)
    with contextlib.suppress(SnapshotError), open_generated(VAULT, content) as barrier:
        archive = barrier.archive
        assert {name: archive.value(position) for position, name in enumerate(archive.names)} == VAULT.stored


@given(EDITS)
def test_an_edited_state_with_valid_checksums_raises_only_snapshot_errors(edits: list) -> None:
    content = pack_archive(VAULT.members(state=edit(VAULT.members()["state.bin"], edits)))
    with contextlib.suppress(SnapshotError), open_generated(VAULT, content) as barrier:
        run_translators(barrier, None, now=datetime.now(UTC))


@given(st.data(), EDITS)
def test_an_edited_plaintext_is_translated_reported_or_rejected(data: st.DataObject, edits: list) -> None:
    original = dict(VAULT.stored)
    with open_generated(VAULT, FILE) as barrier:
        names = barrier.archive.names
        candidates = [position for position, name in enumerate(names) if name.startswith(("logical/", "sys/"))]
        position = data.draw(st.sampled_from([*candidates, names.index("core/mounts")]))
        VAULT.put(names[position], edit(barrier.decrypt(position), edits))
    content, VAULT.stored = VAULT.to_bytes(), original
    with contextlib.suppress(SnapshotError), open_generated(VAULT, content) as barrier:
        report = run_translators(barrier, None, now=datetime.now(UTC))
        assert sum(report.records.values()) == len(names)


@given(st.lists(st.binary(max_size=300), max_size=8), st.integers(1, 400))
def test_record_splitting_is_independent_of_chunk_size(records: list[bytes], size: int) -> None:
    stream = b"".join(encode_varint(len(record)) + record for record in records)
    chunks = (stream[offset : offset + size] for offset in range(0, len(stream), size))
    assert list(_split_records(chunks, 300)) == records


@given(st.integers(-(2**63), 2**63 - 1), st.text(), st.lists(st.binary()), st.integers(4, 2**29 - 1))
def test_message_round_trips(integer: int, text: str, blobs: list[bytes], number: int) -> None:
    message = Message(encode_message({1: integer, 2: text, number: blobs}))
    assert (message.integer(1), message.string(2), message.blobs(number), message.blob(3)) == (
        integer,
        text,
        blobs,
        b"",
    )


@given(st.binary(max_size=40), st.sampled_from(["integer", "string", "strings", "messages", "string_map", "time"]))
def test_arbitrary_bytes_decode_or_raise_malformed_record(data: bytes, method: str) -> None:
    for content in (data, encode_message({1: data})):
        with contextlib.suppress(MalformedRecord):
            getattr(Message(content), method)(1)


@given(st.sampled_from([b"G", b"G\x1f\x8b\x08\0", b"S", b"S\xff\x06\0\0sNaPpY"]), st.binary(max_size=60))
def test_arbitrary_bytes_decompress_or_raise_malformed_record(start: bytes, data: bytes) -> None:
    with contextlib.suppress(MalformedRecord):
        decompress(start + data)


@given(st.sampled_from(["", "{", '{"keys":', "Unseal Key 1: "]), st.text())
def test_key_list_is_parsed_or_raises_snapshot_error(start: str, text: str) -> None:
    with contextlib.suppress(SnapshotError):
        assert all(len(key) in (32, 33) for key in parse_keys(start + text, "the text"))


@given(
    st.lists(st.binary(min_size=32, max_size=32), min_size=2, max_size=4),
    st.lists(st.integers(1, 255), min_size=4, max_size=6, unique=True),
)
def test_threshold_of_shamir_shares_recovers_key(coefficients: list[bytes], coordinates: list[int]) -> None:
    polynomials = list(zip(*coefficients, strict=True))
    shares = [bytes([*(evaluate(polynomial, x) for polynomial in polynomials), x]) for x in coordinates]
    assert combine_shares(shares) == coefficients[0]
