"""Consul's snapshots and exports: any path, any chunking, and damaged files."""

import base64
import contextlib
import gzip
import io
import json
import os
from collections.abc import Callable, Mapping
from unittest import mock

import msgpack
import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st
from support.inputs.generated_snapshots import open_generated

from holdfast.benchmarks.vault_snapshot.writer import SnapshotWriter, pack_archive
from holdfast.client.migration.snapshot import streams
from holdfast.client.migration.snapshot.archive import Archive, Limits
from holdfast.client.migration.snapshot.errors import SnapshotError
from holdfast.client.migration.snapshot.manifest import Manifest

Keys = Mapping[str, bytes]
Writer = Callable[[Keys], bytes]

SEAL = {"core/seal-config": b"{}"}
SMALL = {"app/password": b"plaintext", "vault/core/seal-config": b"{}", "vault/x": b"\xff\x00"}
DEFAULT_LIMITS = Limits()
QUICK = settings(max_examples=30, deadline=None, database=None)


def to_state(keys: Keys) -> bytes:
    records = [(0, {"Node": "a", "Tags": list(range(40))})]
    records += [(2, {"Flags": 0, "Key": key, "Value": keys[key] or None}) for key in sorted(keys)]
    records += [(5, {"Key": "vault/zz-deleted", "Value": None}), (200, "a future type")]
    encoded = (bytes([kind]) + msgpack.packb(record, use_bin_type=False) for kind, record in records)
    return msgpack.packb({"LastIndex": 7}) + b"".join(encoded)


def pack(state: bytes) -> bytes:
    members = SnapshotWriter().members(state=state)
    del members["SHA256SUMS.sealed"]
    return pack_archive(members)


def to_snapshot(keys: Keys) -> bytes:
    return pack(to_state(keys))


def to_export(keys: Keys) -> bytes:
    entries = [{"key": key, "flags": 0, "value": base64.b64encode(keys[key]).decode()} for key in sorted(keys)]
    return json.dumps(entries, indent="\t", ensure_ascii=False).encode()


both_formats = pytest.mark.parametrize("write", [to_snapshot, to_export])


def read(content: bytes, path: str | None = None, limits: Limits = DEFAULT_LIMITS) -> dict[str, bytes]:
    with Archive(io.BytesIO(content), limits, lambda *_: None, path) as archive:
        return {name: archive.value(position) for position, name in enumerate(archive.names)}


@seed(1)
@QUICK
@given(
    st.text("ab /é", max_size=6).map(lambda text: f"v{text}x"),
    st.dictionaries(st.text('aZ/ "\\],é😀', min_size=1), st.binary(min_size=1), max_size=5),
    st.integers(16, 300),
    st.sampled_from(["utf-8", "utf-8-sig"]),
)
def test_only_vaults_records_are_read(path: str, records: dict[str, bytes], chunk_bytes: int, encoding: str) -> None:
    records |= SEAL
    keys = {f"{path}/{name}": value for name, value in records.items()} | {f"{path}-other/a": b"x", f"{path}/": b""}
    export = to_export(keys).decode().encode(encoding)
    with mock.patch.object(streams, "CHUNK_BYTES", chunk_bytes):
        for content in (to_snapshot(keys), export, gzip.compress(export)):
            assert read(content) == read(content, path) == read(content, f"/{path}/") == records


@both_formats
def test_every_truncation_is_reported(write: Writer) -> None:
    content = write(SMALL)
    for size in range(2, len(content)):
        with pytest.raises(SnapshotError, match="is truncated"):
            read(content[:size])


@seed(1)
@settings(QUICK, max_examples=150)
@given(st.integers(0, 250), st.binary(max_size=5))
def test_damage_raises_only_snapshot_errors(offset: int, noise: bytes) -> None:
    for content, wrap in ((to_state(SMALL), pack), (to_export(SMALL), bytes)):
        with contextlib.suppress(SnapshotError):
            read(wrap(content[:offset] + noise + content[offset + 1 :]))


@both_formats
def test_path_must_identify_one_vault(write: Writer) -> None:
    content = write(SMALL | {"staging/core/seal-config": b"{}"})
    with pytest.raises(SnapshotError, match="several Vaults: pass -consul-path with one of 'staging/', 'vault/'"):
        read(content)
    with pytest.raises(SnapshotError, match="no Vault at 'app/'"):
        read(content, "app")
    with pytest.raises(SnapshotError, match="no initialized Vault"):
        read(write({}))
    assert read(content, "staging") == read(write(SEAL), "/") == SEAL


@both_formats
def test_pipe_needs_the_path(write: Writer) -> None:
    def read_pipe(path: str | None) -> Archive:
        return Archive(streams.join_chunks([write(SMALL)]), Limits(), lambda *_: None, path)

    with pytest.raises(SnapshotError, match="pass -consul-path='vault/'"):
        read_pipe(None)
    with read_pipe("vault") as archive:
        assert archive.names == [*SEAL, "x"]


@both_formats
def test_large_record_is_rejected(write: Writer) -> None:
    with pytest.raises(SnapshotError, match="the limit is 1,000"):
        read(write(SMALL | {"vault/y": os.urandom(streams.CHUNK_BYTES)}), limits=Limits(record_bytes=1000))


def test_concatenated_exports_are_rejected() -> None:
    with pytest.raises(SnapshotError, match="data follows the end"):
        read(to_export(SMALL) * 2)


def test_export_is_dated_by_its_newest_token() -> None:
    vault, client = SnapshotWriter(), mock.Mock()
    for name, created in {"a": 200, "b": 100, "c": None}.items():
        vault.put(f"sys/token/id/{name}", {"creation_time": created})
    with open_generated(vault, to_export(vault.stored)) as barrier:
        Manifest().store(client, barrier)
    assert client.logical.write.call_args.args[1]["source_time"] == 200


@pytest.mark.parametrize("has_stored_keys", [True, False], ids=["current", "before Vault 1.3"])
def test_wrong_unseal_keys_are_named(has_stored_keys: bool) -> None:
    stored = SnapshotWriter().stored
    if not has_stored_keys:
        del stored["core/hsm/barrier-unseal-keys"]
    with pytest.raises(SnapshotError, match="keys do not decrypt"), open_generated(SnapshotWriter(), to_export(stored)):
        pass
