"""Seal provider credentials are reloaded from node.yaml at runtime."""

import os
from pathlib import Path
from typing import Any

import yaml
from structlog.testing import capture_logs

from holdfast.cluster.seal.providers.credentials import AgeCredentials, AwsKmsCredentials
from holdfast.server.config_file import load
from holdfast.server.seal.provider_entries import ProviderEntries

TLS = {"cert_file": "a.crt", "key_file": "a.key", "ca_file": "ca.crt"}


def write(file: Path, providers: dict[str, Any], stamp: int) -> None:
    document = {
        "node_id": "node-1",
        "data_dir": "data",
        "api": {"bind": "127.0.0.1:1", "tls": dict(TLS)},
        "cluster": {"bind": "127.0.0.1:2", "tls": dict(TLS)},
        "seal": {"providers": providers},
    }
    file.write_text(yaml.safe_dump(document))
    os.utime(file, ns=(stamp, stamp))


def test_reload_applies_valid_provider_entries_and_ignores_invalid_ones(tmp_path: Path) -> None:
    file = tmp_path / "node.yaml"
    write(file, {"kms": {"type": "awskms"}}, 10**9)
    entries = ProviderEntries(load(file).seal.providers, file)
    assert entries("kms") == AwsKmsCredentials()
    assert entries("dev") is None
    write(file, {"dev": {"type": "age", "identity_file": "id"}}, 2 * 10**9)
    assert entries("dev") == AgeCredentials(identity_file=str(tmp_path / "id"))
    assert entries("kms") is None
    write(file, {"dev": {"type": "nonsense"}}, 3 * 10**9)
    with capture_logs() as logs:
        assert entries("dev") == AgeCredentials(identity_file=str(tmp_path / "id"))
        assert entries("dev") is not None
    assert [log["event"] for log in logs] == ["seal_providers_not_reread"], "told once"
    file.unlink()
    assert entries("dev") is not None


def test_reload_without_config_file_preserves_provider_entries() -> None:
    entries = ProviderEntries({"kms": AwsKmsCredentials()}, None)
    assert entries("kms") == AwsKmsCredentials()
