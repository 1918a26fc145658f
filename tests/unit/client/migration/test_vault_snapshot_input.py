"""`holdfast migrate vault-snapshot` with damaged files and wrong keys, and with keys in each accepted form."""

import base64
import errno
import gzip
import io
import json
import os
import tempfile
from collections.abc import Callable
from pathlib import Path

import pytest
from support.inputs.generated_snapshots import open_generated
from support.processes.command import CommandResult, run_cli

from holdfast.benchmarks.vault_snapshot.generated_vault import GeneratedVault
from holdfast.benchmarks.vault_snapshot.writer import encode_message, encode_varint, pack_archive
from holdfast.client.migration.snapshot import records
from holdfast.client.migration.snapshot.archive import Limits
from holdfast.client.migration.snapshot.errors import MalformedRecord, SnapshotError
from holdfast.client.migration.snapshot.unseal_keys import parse_keys

PASSWORD, SECRET_NAME = "correct-horse-battery", "payroll-database"
RECORD = f"logical/5e1f/{SECRET_NAME}"


@pytest.fixture
def vault() -> GeneratedVault:
    generated = GeneratedVault()
    generated.add_secret("shop/db", [{"password": PASSWORD}])
    return generated


def dry_run(folder: Path, content: bytes, keys: str, *flags: str) -> CommandResult:
    (folder / "vault.snap").write_bytes(content)
    return run_cli({}, folder, "migrate vault-snapshot -dry-run", *flags, str(folder / "vault.snap"), stdin=keys)


def with_record(change: Callable[[bytes], bytes]) -> Callable[[GeneratedVault], bytes]:
    def damage(vault: GeneratedVault) -> bytes:
        vault.put(RECORD, {"password": PASSWORD})
        vault.stored[RECORD] = change(vault.stored[RECORD])
        return vault.to_bytes()

    return damage


def with_stored(name: str, value: bytes | None) -> Callable[[GeneratedVault], bytes]:
    def damage(vault: GeneratedVault) -> bytes:
        vault.stored = {key: stored for key, stored in (vault.stored | {name: value}).items() if stored is not None}
        return vault.to_bytes()

    return damage


def without_a_policy(vault: GeneratedVault) -> bytes:
    """Remove a record and recompute the plain checksums, which needs no key."""
    sealed = vault.members()["SHA256SUMS.sealed"]
    del vault.stored["sys/policy/default"]
    return pack_archive(vault.members() | {"SHA256SUMS.sealed": sealed})


def with_an_enterprise_namespace(vault: GeneratedVault) -> bytes:
    vault.mount("team/", "kv", namespace_id="Ab3dE")
    return vault.to_bytes()


def with_a_malformed_mount_table(vault: GeneratedVault) -> bytes:
    vault.put("core/mounts", {"entries": [{"path": PASSWORD}]})
    return vault.to_bytes()


def with_a_huge_header(vault: GeneratedVault) -> bytes:
    return pack_archive({"meta.json": bytes(2 << 20)})


def framed(*names: str) -> bytes:
    return b"".join(encode_varint(len(entry)) + entry for entry in (encode_message({1: name}) for name in names))


DAMAGE: dict[str, tuple[Callable[[GeneratedVault], bytes], str]] = {
    "empty": (lambda _: b"", "is empty"),
    "not gzip": (lambda _: b'{"errors":["permission denied"]}', "not a Vault snapshot"),
    "not tar": (lambda _: gzip.compress(b"x" * 600), "not a Vault snapshot"),
    "other archive": (lambda _: pack_archive({"notes.txt": b""}), "contains other files"),
    "half of the file": (lambda vault: vault.to_bytes()[:900], "is truncated"),
    "without the last byte": (lambda vault: vault.to_bytes()[:-1], "is truncated"),
    "two snapshots": (lambda vault: vault.to_bytes() * 2, "data follows the end"),
    "no sealed checksums": (
        lambda vault: pack_archive({name: data for name, data in vault.members().items() if "sealed" not in name}),
        "has no SHA256SUMS.sealed",
    ),
    "other state": (lambda vault: pack_archive(vault.members() | {"state.bin": b""}), "checksums do not match"),
    "record removed": (without_a_policy, "altered after Vault wrote it"),
    "duplicate record": (lambda vault: pack_archive(vault.members(state=framed("a", "a"))), "ascending order"),
    "partial record": (lambda vault: pack_archive(vault.members(state=framed("abc")[:-1])), "record is truncated"),
    "newer archive": (lambda vault: pack_archive(vault.members(version=2)), "format version 2"),
    "seal wrapping": (with_record(lambda value: encode_message({1: value, 4: 1}) + b"s"), "Enterprise seal wrapping"),
    "seal-wrapped keyring": (with_stored("core/keyring", encode_message({1: bytes(80)}) + b"s"), "seal wrapping"),
    "namespace with a seal": (with_stored("namespaces/5e1f/core/keyring", bytes(80)), "its own seal"),
    "enterprise namespaces": (with_an_enterprise_namespace, "Enterprise's layout"),
    "malformed mount table": (with_a_malformed_mount_table, "cannot import the mount tables"),
    "no seal configuration": (with_stored("core/seal-config", None), "no seal configuration"),
    "auto-unseal": (
        with_stored("core/seal-config", b'{"type":"awskms","secret_threshold":1}'),
        "recovery keys cannot decrypt it. Pass Vault's configuration file with -seal-config",
    ),
    "unsupported seal": (with_stored("core/seal-config", b'{"type":"ocikms","secret_threshold":1}'), "ocikms seal"),
    "huge metadata": (with_a_huge_header, "expands to 2,097,152 bytes, and the limit is 1,048,576"),
    "huge record": (lambda vault: pack_archive(vault.members(state=encode_varint(1 << 40))), "the limit is"),
}


RECORD_DAMAGE = {
    "unknown format version 3": lambda value: value[:4] + b"\3" + value[5:],
    "not in the keyring": lambda value: b"\0\0\0\7" + value[4:],
    "does not decrypt": lambda value: value[:-1] + bytes([value[-1] ^ 1]),
    "is truncated": lambda value: value[:20],
}


@pytest.mark.parametrize("problem", RECORD_DAMAGE)
def test_a_record_that_does_not_decrypt_is_reported(vault: GeneratedVault, tmp_path: Path, problem: str) -> None:
    (version,) = vault.add_secret("damaged", [{"password": PASSWORD}])
    vault.stored[version] = RECORD_DAMAGE[problem](vault.stored[version])
    vault.stored["sys/unknown_plaintext"] = b'{"outside": "the barrier"}'
    ended = dry_run(tmp_path, vault.to_bytes(), vault.unseal_key)
    assert ended.code == 3
    assert all(text in ended.out for text in ("secret/damaged (version 1)", problem, "sys/unknown_plaintext"))
    assert not any(secret in ended.out + ended.err for secret in (PASSWORD, vault.unseal_key))


@pytest.mark.parametrize("damage", DAMAGE)
def test_a_damaged_or_unsupported_file_is_explained(vault: GeneratedVault, tmp_path: Path, damage: str) -> None:
    create, message = DAMAGE[damage]
    ended = dry_run(tmp_path, create(vault), vault.unseal_key)
    assert (ended.code, ended.out) == (1, "")
    assert message in ended.err
    assert not any(secret in ended.err for secret in (PASSWORD, SECRET_NAME, vault.unseal_key))


@pytest.mark.parametrize("limit", ["state_bytes", "record_bytes", "records", "name_bytes"])
def test_each_limit_is_enforced(vault: GeneratedVault, limit: str) -> None:
    with pytest.raises(SnapshotError, match=r"too large to import: .* the limit is 5\."):
        open_generated(vault, limits=Limits(**{limit: 5})).__enter__()


def test_a_compressed_record_cannot_expand_past_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    compressed = [b"G" + gzip.compress(bytes(1001)), b"S" + bytes(records.cramjam.snappy.compress(bytes(1001)))]
    assert [records.decompress(data) for data in compressed] == [bytes(1001)] * 2
    monkeypatch.setattr(records, "EXPANDED_BYTES_MAX", 1000)
    for data in compressed:
        with pytest.raises(MalformedRecord, match="expands past 1,000 bytes"):
            records.decompress(data)


def test_a_full_disk_is_explained(vault: GeneratedVault, monkeypatch: pytest.MonkeyPatch) -> None:
    class FullDisk(io.BytesIO):
        def write(self, _data: object) -> int:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(tempfile, "TemporaryFile", lambda: io.BufferedWriter(FullDisk()))
    with pytest.raises(SnapshotError, match=r"No space left on device\. Set TMPDIR"):
        open_generated(vault).__enter__()


def test_the_temporary_file_has_no_name_and_only_ciphertext(
    vault: GeneratedVault, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    vault.put(RECORD, {"password": PASSWORD})
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with open_generated(vault) as barrier:
        assert list(tmp_path.iterdir()) == []
        spooled = os.pread(barrier.archive._spool.fileno(), 1 << 20, 0)
    assert spooled == b"".join(vault.stored[name] for name in sorted(vault.stored))


OTHER_KEY = base64.b64encode(bytes(32)).decode()
SHARES = [base64.b64encode(bytes(32) + bytes([x])).decode() for x in (1, 2)]


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ("", "unseal keys: the snapshot needs 1, and 0 were given"),
        (OTHER_KEY, "do not decrypt this snapshot"),
        ("\n".join(SHARES), "do not decrypt this snapshot"),
        (f"{OTHER_KEY}\n{SHARES[0]}", "do not belong to the same set"),
        (f"\n{OTHER_KEY[:-5]}", "line 2 of standard input is not an unseal key"),
        (f"Recovery Key 1: {SHARES[0]}", "has recovery keys"),
        (json.dumps({"unseal_keys_b64": [], "recovery_keys_b64": SHARES}), "has recovery keys"),
        ('{"root_token": "x"}', "has no unseal keys"),
        ('{"keys": [', "not valid JSON"),
    ],
)
def test_wrong_keys_are_explained(vault: GeneratedVault, tmp_path: Path, keys: str, message: str) -> None:
    ended = dry_run(tmp_path, vault.to_bytes(), keys)
    assert (ended.code, ended.out) == (1, "")
    assert message in ended.err
    assert "AAAA" not in ended.err


@pytest.mark.parametrize(
    "form",
    [
        "{base64}",
        "{hex}\r\n",
        "# Amy's key\n\n  {HEX}  \n",
        "Unseal Key 1: {base64}\n\nInitial Root Token: hvs.x\n\nVault initialized with 1 key shares.\n",
        '{{"unseal_keys_b64": ["{base64}"], "root_token": "hvs.x"}}',
        '{{"keys": ["{hex}"]}}',
    ],
)
def test_a_key_is_accepted_in_each_usual_form(form: str) -> None:
    key = bytes(range(200, 233))
    text = form.format(base64=base64.b64encode(key).decode(), hex=key.hex(), HEX=key.hex().upper())
    assert parse_keys(text, "the file") == [key]


def test_a_dry_run_reads_a_key_file_and_needs_no_cluster(vault: GeneratedVault, tmp_path: Path) -> None:
    (tmp_path / "key").write_text(vault.unseal_key, encoding="utf-8-sig")
    ended = dry_run(tmp_path, vault.to_bytes(), "", f"-unseal-key-file={tmp_path / 'key'}", "-format=json")
    assert ended.code == 0, ended
    assert (ended.json["dry_run"], ended.json["imported"]["kv secret"], ended.json["records"]["unknown"]) == (
        True,
        1,
        0,
    )


def test_data_without_translator_is_reported(vault: GeneratedVault, tmp_path: Path) -> None:
    vault.put("sys/future/setting", {})
    entry = vault.mount("custom/", "custom-plugin")
    vault.put(f"logical/{entry['uuid']}/config", {})
    ended = dry_run(tmp_path, vault.to_bytes(), vault.unseal_key)
    assert ended.code == 3
    assert "storage entry sys/future: Holdfast does not import this data (records: 1)" in ended.out
    assert "mount custom/" in ended.out
    assert "nothing was changed" in ended.out


def test_the_built_in_agent_registry_of_vault_2_is_reported_only_if_it_is_used(
    vault: GeneratedVault, tmp_path: Path
) -> None:
    entry = vault.mount("agent-registry/", "agent_registry")
    assert dry_run(tmp_path, vault.to_bytes(), vault.unseal_key).code == 0
    vault.put(f"logical/{entry['uuid']}/registration", {})
    assert dry_run(tmp_path, vault.to_bytes(), vault.unseal_key).code == 3
