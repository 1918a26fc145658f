"""Diagnostic checks of valid and invalid certificate files."""

import os
import shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from holdfast.server.certificates.pki import create_ca, issue_node
from holdfast.server.config import ApiConfig, ClusterConfig, NodeConfig, TlsFiles
from holdfast.server.diagnose.certificates import check_certificates
from holdfast.server.diagnose.finding import Context


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    create_ca(tmp_path / "a", "demo")
    issue_node(tmp_path / "a", "node-1", dns_names=["*.example.org"], ip_addresses=["127.0.0.1"], days=100)
    create_ca(tmp_path / "b", "other")
    return tmp_path


def results(folder: Path, *, advertise: str = "127.0.0.1:8200", node_id: str = "node-1", days: float = 0):
    tls = TlsFiles(
        cert_file=str(folder / "a/node-1.crt"), key_file=str(folder / "a/node-1.key"), ca_file=str(folder / "a/ca.crt")
    )
    config = NodeConfig(
        node_id=node_id,
        data_dir=str(folder / "data"),
        api=ApiConfig(bind="127.0.0.1:8200", advertise=advertise, tls=tls),
        cluster=ClusterConfig(bind="127.0.0.1:8201", advertise="127.0.0.1:8201", tls=tls),
    )
    context = Context(config, now_s=lambda: (datetime.now(UTC) + timedelta(days=days)).timestamp())
    return {finding.check: finding for finding in check_certificates(context)}


def test_good_certificates_pass(folder: Path) -> None:
    found = results(folder)
    assert {finding.result for finding in found.values()} == {"pass"}
    assert set(found) == {
        *(f"certificate.{section}.{what}" for section in ("api", "cluster") for what in ("key", "chain", "validity")),
        "certificate.api.names",
        "certificate.cluster.name",
    }


@pytest.mark.parametrize(("days", "result"), [(69, "pass"), (71, "warn"), (101, "fail"), (-2, "fail")])
def test_expiring_certificate_warns_and_expired_one_fails(folder: Path, days: float, result: str) -> None:
    assert results(folder, days=days)["certificate.cluster.validity"].result == result


def test_missing_certificate_is_a_single_failure(folder: Path) -> None:
    (folder / "a/node-1.crt").unlink()
    assert {name: finding.result for name, finding in results(folder).items()} == {
        "certificate.api": "fail",
        "certificate.cluster": "fail",
    }
    (folder / "a/node-1.crt").write_text("no PEM")
    assert "not a PEM" in results(folder)["certificate.api"].detail


def test_mismatched_private_key_fails(folder: Path) -> None:
    issue_node(folder / "a", "node-2")
    shutil.copy2(folder / "a/node-2.key", folder / "a/node-1.key")
    assert "not the key of" in results(folder)["certificate.api.key"].detail


@pytest.mark.parametrize(("mode", "result"), [(0o600, "pass"), (0o640, "warn"), (0o644, "fail")])
def test_a_key_that_others_can_read_is_reported(folder: Path, mode: int, result: str) -> None:
    (folder / "a/node-1.key").chmod(mode)
    assert results(folder)["certificate.api.key"].result == result


@pytest.mark.parametrize(
    ("mode", "is_own_group", "result"),
    [(0o640, True, "pass"), (0o640, False, "warn"), (0o660, True, "warn"), (0o644, True, "fail")],
)
def test_key_of_another_owner_may_be_readable_by_own_group(
    folder: Path, monkeypatch: pytest.MonkeyPatch, mode: int, is_own_group: bool, result: str
) -> None:
    key = folder / "a/node-1.key"
    key.chmod(mode)
    monkeypatch.setattr(os, "geteuid", lambda: key.stat().st_uid + 1)
    monkeypatch.setattr(os, "getegid", lambda: key.stat().st_gid + (not is_own_group))
    assert results(folder)["certificate.api.key"].result == result


def test_missing_or_invalid_key_fails(folder: Path) -> None:
    (folder / "a/node-1.key").write_text("no key")
    os.chmod(folder / "a/node-1.key", 0o600)
    assert "not an unencrypted" in results(folder)["certificate.api.key"].detail
    (folder / "a/node-1.key").unlink()
    assert "cannot be read" in results(folder)["certificate.api.key"].detail


def test_certificate_from_untrusted_ca_fails(folder: Path) -> None:
    shutil.copy2(folder / "b/ca.crt", folder / "a/ca.crt")
    assert results(folder)["certificate.cluster.chain"].result == "fail"
    (folder / "a/ca.crt").unlink()
    assert "cannot be read" in results(folder)["certificate.cluster.chain"].detail


def test_another_nodes_certificate_fails_on_the_peer_port(folder: Path) -> None:
    finding = results(folder, node_id="node-2")["certificate.cluster.name"]
    assert finding.result == "fail"
    assert "node-2" in finding.remedy


@pytest.mark.parametrize(
    ("advertise", "result"),
    [
        ("127.0.0.1:1", "pass"),
        ("a.example.org:1", "pass"),
        ("node-1:1", "pass"),
        ("127.0.0.2:1", "fail"),
        ("a.b.example.org:1", "fail"),
        ("example.org:1", "fail"),
    ],
)
def test_advertised_host_must_be_in_certificate_names(folder: Path, advertise: str, result: str) -> None:
    assert results(folder, advertise=advertise)["certificate.api.names"].result == result
