"""Damages one record of each kind that Vault wrote, in turn, and translates the snapshot without a cluster."""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from datetime import UTC, datetime
from typing import Any, NamedTuple

import pytest
from support.processes.running import eventually
from support.vault.vault_snapshots import Api, RaftVault

from holdfast.client.migration.snapshot.archive import Archive
from holdfast.client.migration.snapshot.barrier import OUTSIDE_BARRIER, Barrier
from holdfast.client.migration.snapshot.errors import MalformedRecord, SnapshotError
from holdfast.client.migration.snapshot.importer import open_snapshot
from holdfast.client.migration.snapshot.layout import read_namespaces
from holdfast.client.migration.snapshot.records import Records, decompress
from holdfast.client.migration.snapshot.report import Finding, Severity
from holdfast.client.migration.snapshot.runner import run_translators
from holdfast.client.migration.snapshot.scope import Step
from holdfast.client.migration.snapshot.seals import ShamirSeal
from holdfast.client.migration.snapshot.unseal_keys import parse_keys

ESSENTIAL = re.compile(r"core/(local-)?(mounts|auth|audit)|core/namespaces/|sys/quotas/(rate-limit|lease-count)/")
"""The records without which an import stops: the mount tables, and quotas, whose record names what they limit."""

RESTRICTIONS = re.compile(
    r"auth \w+ (role|user|cert|group|crls|whitelist|blacklist)/|auth \w+ config$|mounts pki revoked/"
    r"|mounts identity packer/|sys/(policy|login-mfa|token/roles)/"
)
"""The kinds of records that must not just be left out."""

OLD_SSH_ROLE = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "*", "ttl": "1h", "max_ttl": ""}
MOUNT_BYTES_MAX = 200_000


def fill(vault: RaftVault, stack: ExitStack) -> None:
    vault.write("sys/mounts/damaged", type="kv", options={"version": "2"})
    eventually(lambda: vault.request("POST", "damaged/config", {"max_versions": 5}).ok, "KV is ready")
    for name in ("a", "a", "b"):
        vault.write(f"damaged/data/{name}", data={"value": name})
    vault.write("sys/audit/disabled", type="file", options={"file_path": "discard"})
    vault.write("sys/audit-hash/disabled", input="creates the salt, which outlives the device")
    vault.call("DELETE", "sys/audit/disabled")
    vault.write("sys/mounts/old-ssh", type="ssh")
    vault.write("old-ssh/config/ca", key_type="ssh-rsa", key_bits=2048)
    uuid = vault.read("sys/mounts")["old-ssh/"]["uuid"]
    vault.write(f"sys/raw/logical/{uuid}/roles/old", value=json.dumps(OLD_SSH_ROLE))


class PlainSnapshot(Archive, Barrier):
    """Decrypted records in memory. The value None stands for a record that does not decrypt."""

    def __init__(self, records: Mapping[str, bytes | None]) -> None:
        self.archive, self.names, self._records = self, sorted(records), records
        self.digest, self.raft_index, self.rotation_config = "", 0, {}

    def size(self, position: int) -> int:
        return len(self._records[self.names[position]] or b"")

    def decrypt(self, position: int) -> bytes:
        if (plaintext := self._records[self.names[position]]) is None:
            raise MalformedRecord("the record does not decrypt")
        return plaintext


class Translation(NamedTuple):
    objects: set[tuple[str, str]]
    findings: set[Finding]


class Case(NamedTuple):
    """A record, with the records of its mount and those that all mounts share."""

    kind: str
    name: str
    records: dict[str, bytes]
    before: Translation
    """The translation of the undamaged records."""


def translate(records: Mapping[str, bytes | None]) -> Translation:
    objects = set[tuple[str, str]]()

    def send(step: Step) -> tuple[()]:
        objects.update((step.kind, name) for name in step.names)
        return ()

    report = run_translators(PlainSnapshot(records), send, now=datetime.now(UTC))
    return Translation(objects, set(report.findings))


def choose_cases(records: dict[str, bytes]) -> list[Case]:
    """Return a case for each kind of record, which is a mount's type and a folder."""
    mounts = read_namespaces(Records.open(PlainSnapshot(records)))[0].mounts
    owners = {mount.records.prefix: mount for mount in mounts if not mount.records.prefix.startswith("sys/")}
    groups: dict[str, dict[str, bytes]] = {prefix: {} for prefix in ("", *owners)}
    for name, value in records.items():
        prefix = "/".join(name.split("/")[:2]) + "/"
        groups[prefix if prefix in owners else ""][name] = value
    shared = dict(groups[""])
    for prefix, mount in owners.items():
        shared |= groups[prefix] if mount.type in ("identity", "cubbyhole") else {}
    cases: dict[str, Case] = {}
    for prefix, group in sorted(groups.items(), key=lambda item: sum(map(len, item[1].values()))):
        mount = owners.get(prefix)
        is_large = mount is not None and mount.type == "kv" and sum(map(len, group.values())) > MOUNT_BYTES_MAX
        before = None
        for name in () if is_large else group:
            path = re.sub(r"[0-9a-f-]{36}/", "", name.removeprefix(prefix))
            if mount is not None and mount.type in ("kv", "cubbyhole") and mount.options.get("version") != "2":
                path = "secret"
            depth = 2 if path.startswith(("core/", "config/", "acme/", "packer/", "oidc_")) else 1
            depth = 5 if path.startswith("sys/expire/id/auth/") else 3 if path.startswith("sys/") else depth
            folders = path.split("/")
            folder = "/".join(folders[: min(depth, len(folders) - 1)]) + "/"
            is_single = len(folders) == 1 or folder in ("core/", "config/", "sys/")
            kind = (f"{mount.table} {mount.type} " if mount else "") + (path if is_single else folder)
            if kind not in cases:
                before = before or translate(shared | group)
                cases[kind] = Case(kind, name, shared | group, before)
    return list(cases.values())


def damage(record: bytes) -> Iterator[tuple[str, bytes]]:
    """Yield a record truncated, with another type, and with another type in each of its fields."""
    yield "truncated", record[: len(record) // 2]
    yield from ((f"replaced by {other!r}", other) for other in (b"", b"null", b"[1]", b"7", b"{}", b"\x08\x01\x10\x01"))
    with suppress(ValueError, AttributeError):
        stored = json.loads(decompress(record))
        for field, value in stored.items():
            other = "text" if isinstance(value, (list, dict)) else [{"a": 1}]
            yield f"field {field} retyped", json.dumps(stored | {field: other}).encode()


def check(case: Case, damaged: bytes | None) -> str:
    """Return what is wrong with the translation of a snapshot that has one damaged record, or ""."""
    before = case.before
    try:
        after = translate(case.records | {case.name: damaged})
    except SnapshotError as error:
        return "" if ESSENTIAL.match(case.name) else f"the import stops: {error} ({error.__cause__!r})"
    lost, findings = before.objects - after.objects, after.findings - before.findings
    is_withheld = any(finding.severity is Severity.WITHHELD for finding in findings)
    if ESSENTIAL.match(case.name) and damaged is not None:  # a valid table with other mounts, or another quota
        return ""
    if case.kind == "sys/audited-headers-config/" and damaged in (b"null", b"{}"):  # valid, and without any header
        return ""
    if any(kind == "mount" for kind, _ in lost):
        return "a mount is dropped"
    if damaged is None and lost and not findings:
        return f"objects are dropped silently: {sorted(lost)[:3]}"
    was_used = after != before
    if damaged is None and was_used and RESTRICTIONS.match(case.kind) and not is_withheld:
        return "a restriction is dropped without withholding anything"
    unreported = {name for _, name in lost} - {finding.name for finding in findings}
    unreported = {name for name in unreported if not name.startswith("cubbyhole/")}  # they belong to their token
    covers_mount = any(finding.name.endswith("/*") for finding in findings)
    if len(unreported) > 1 and not is_withheld and not covers_mount:
        return f"other objects are dropped: {sorted(unreported)[:3]}"
    return ""


class TestDamagedRecords:
    @pytest.fixture
    def damage_cases(self, imported: Any, vault: RaftVault) -> list[Case]:
        seal = ShamirSeal(parse_keys("\n".join(vault.keys), "the keys"), 2)
        with imported.snapshot.open("rb") as file, open_snapshot(file, lambda _: seal) as barrier:
            names = enumerate(barrier.archive.names)
            return choose_cases(
                {name: barrier.decrypt(position) for position, name in names if name not in OUTSIDE_BARRIER}
            )

    @pytest.mark.exhaustive
    def test_a_record_that_does_not_decrypt_affects_only_its_object(self, damage_cases: list[Case]) -> None:
        assert {"mounts kv metadata/", "mounts kv versions/", "sys/token/id/"} <= {case.kind for case in damage_cases}
        problems = {case.kind: check(case, None) for case in damage_cases}
        assert {kind: problem for kind, problem in problems.items() if problem} == {}

    @pytest.mark.exhaustive
    @pytest.mark.timeout(1800)
    def test_a_truncated_or_retyped_record_affects_only_its_object(self, damage_cases: list[Case]) -> None:
        problems = []
        for case in damage_cases:
            for description, damaged in damage(case.records[case.name]):
                if problem := check(case, damaged):
                    problems.append(f"{case.kind} {description}: {problem}")
        assert not problems, "\n".join(problems)

    def test_an_old_ssh_role_is_imported_as_vault_would_upgrade_it(self, vault: RaftVault, cluster: Api) -> None:
        upgraded, imported = (store.read("old-ssh/roles/old") for store in (vault, cluster))
        settings = ("algorithm_signer", "not_before_duration", "ttl", "max_ttl")
        assert [imported[name] for name in settings] == [upgraded[name] for name in settings]
