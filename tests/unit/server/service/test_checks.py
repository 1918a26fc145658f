"""The checks of certificates and of the backup target, their effect on the tolerance, and closing connections."""

import asyncio
import threading
from datetime import UTC, datetime, timedelta
from itertools import combinations
from pathlib import Path
from unittest import mock

import msgspec
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from holdfast.common.file_copies import FileCopies
from holdfast.gateways.common.health import HealthState
from holdfast.server.certificates import pki
from holdfast.server.config import ApiConfig, ClusterConfig, ListenerConfig, NodeConfig, TlsFiles, list_tls_files
from holdfast.server.members.member_status import MemberStatus
from holdfast.server.service import backup_target
from holdfast.server.service.backup_target import BackupTargetMonitor
from holdfast.server.service.certificates import CertificateValidity
from holdfast.server.service.checks import Check, FailedCheck
from holdfast.server.service.keep_alive import GRACE_S, KeepAlive
from holdfast.server.service.monitor import Service
from holdfast.server.service.reasons import Reason
from holdfast.server.service.tolerance import limit_tolerance
from holdfast.server.snapshots.targets import FolderTarget

API = FailedCheck(Check.API_CERTIFICATE)
PEER = FailedCheck(Check.PEER_CERTIFICATE)
BACKUP = FailedCheck(Check.BACKUP_TARGET)
ISSUED = datetime(2030, 1, 1, tzinfo=UTC)


def find_tolerance(voters: str, failures: dict[str, list[FailedCheck]]) -> int:
    quorum = len(voters) // 2 + 1
    return limit_tolerance(
        len(voters) - quorum, quorum=quorum, running=set(voters), ready=set(voters), failures=failures
    )


@pytest.mark.parametrize(
    ("voters", "failures", "tolerance"),
    [
        ("abc", {"b": [FailedCheck(Check.LINK, "c")]}, 0),
        ("abc", {"b": [FailedCheck(Check.CALLS, "c")]}, 0),
        ("abc", {"b": [FailedCheck(Check.LINK, "non-voter")], "non-voter": [PEER]}, 1),
        ("abc", {"b": [PEER]}, 0),
        ("abc", {"b": [API]}, 1),
        ("abc", {"b": [API], "c": [API]}, 0),
        ("abc", {"b": [BACKUP], "c": [BACKUP]}, 1),
        ("abcde", {"b": [PEER]}, 1),
    ],
)
def test_failed_checks_limit_tolerance(voters: str, failures: dict, tolerance: int) -> None:
    assert find_tolerance(voters, failures) == tolerance


def test_five_voters_tolerate_two_failures_unless_broken_links_share_a_member() -> None:
    for links in combinations(combinations("abcde", 2), 2):
        failures = {
            voter: [FailedCheck(Check.LINK, end) for start, end in links if start == voter] for voter in "abcde"
        }
        assert find_tolerance("abcde", failures) == (1 if set(links[0]) & set(links[1]) else 2), links


def test_status_with_a_check_of_a_later_release_is_accepted() -> None:
    status = msgspec.convert({"sealed": False, "version": "9", "failed_checks": [{"check": "novel"}]}, MemberStatus)
    assert "novel" in status.failed_checks[0].explain().problem


def issue(folder: Path, days: int) -> TlsFiles:
    if not (folder / "ca.crt").exists():
        pki.create_ca(folder, "test", now=ISSUED)
    files = pki.issue_node(folder, f"node-{days}", days=days, now=ISSUED)
    return TlsFiles(cert_file=str(files.cert_file), key_file=str(files.key_file), ca_file=str(folder / "ca.crt"))


def judge(day: int, api: TlsFiles, peer: TlsFiles, **settings: object) -> list[FailedCheck]:
    config = NodeConfig(
        node_id="node",
        data_dir="",
        api=ApiConfig(bind="127.0.0.1:0", tls=api, **settings),
        cluster=ClusterConfig(bind="127.0.0.1:0", tls=peer),
    )
    validity = CertificateValidity(config, FileCopies(list_tls_files(config)))
    now_s = (ISSUED + timedelta(days=day)).timestamp()
    return validity.failures(now_s)


def test_certificate_check_covers_the_peer_port_and_every_listener(tmp_path: Path) -> None:
    short = issue(tmp_path, 10)
    long = issue(tmp_path, 30)
    other = ListenerConfig(bind="127.0.0.1:0", tls_cert_file=long.cert_file, tls_key_file=long.key_file)
    assert judge(-1, short, long) == [PEER, API]
    assert judge(5, short, long) == []
    assert judge(20, short, long) == [API]
    assert judge(20, long, short) == [PEER]
    assert judge(20, short, long, tls_disable=True) == []
    assert judge(20, short, long, listeners=(other,)) == [API]


def test_expired_ca_fails_the_check_unless_the_bundle_has_its_renewal(tmp_path: Path) -> None:
    tls = issue(tmp_path, 30)
    bundle = Path(tls.ca_file)
    renewed = bundle.read_bytes()
    ca = x509.load_pem_x509_certificate(renewed)
    key = load_pem_private_key((tmp_path / "ca.key").read_bytes(), None)
    builder = x509.CertificateBuilder(ca.subject, ca.subject, ca.public_key(), 1, ISSUED, ISSUED + timedelta(days=10))
    expired = builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)
    bundle.write_bytes(expired)
    assert judge(20, tls, tls) == [PEER, API]
    bundle.write_bytes(expired + renewed)
    assert judge(20, tls, tls) == []


async def test_unwritable_backup_directory_is_reported_until_it_is_repaired(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    monitor = BackupTargetMonitor(FolderTarget(tmp_path / "file" / "backups"), lambda: True)
    await monitor.step()
    assert monitor.failures() == [BACKUP]
    (tmp_path / "file").unlink()
    await monitor.step()
    assert monitor.failures() == []


async def test_hanging_backup_target_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backup_target, "TIMEOUT_S", 0.0)
    released = threading.Event()
    monitor = BackupTargetMonitor(mock.Mock(check_writable=released.wait), lambda: True)
    step = asyncio.create_task(monitor.step())
    async with asyncio.timeout(60):
        while not monitor.failures():  # noqa: ASYNC110
            await asyncio.sleep(0.001)
    released.set()
    await step
    assert monitor.failures() == []


async def test_backup_target_is_left_alone_while_contact_is_forbidden() -> None:
    target = mock.Mock()
    await BackupTargetMonitor(target, lambda: False).step()
    assert not target.mock_calls


@pytest.mark.parametrize(
    ("service", "at_first", "after_grace"),
    [
        (Service(HealthState.STANDBY, Reason.LEADER_UNREACHABLE), True, True),
        (Service(HealthState.DR_SECONDARY, Reason.DR_SECONDARY), True, True),
        (Service(HealthState.NO_LEADER, Reason.NO_LEADER), True, False),
        (Service(HealthState.SEALED, Reason.SEALED), False, False),
    ],
)
async def test_keep_alive_follows_readiness(service: Service, at_first: bool, after_grace: bool) -> None:
    services = iter((service, service, Service(HealthState.ACTIVE), service))
    decisions: list[bool] = []
    keep_alive = KeepAlive(lambda: next(services), decisions.append, lambda: len(decisions) * GRACE_S)
    for _ in range(4):
        await keep_alive.step()
    assert decisions == [at_first, after_grace, True, at_first]
