"""An S3 target whose credentials are not available when the node starts."""

import json
import os
from pathlib import Path

import pytest
from moto.server import ThreadedMotoServer

from holdfast.client.local.node import free_ports
from holdfast.proto.errors import Unavailable
from holdfast.server.snapshots.s3 import S3Target
from holdfast.server.snapshots.snapshot_config import S3Settings


@pytest.mark.parametrize("source", ["fails", "is empty"])
def test_credentials_are_looked_up_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: str) -> None:
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    process = f"credential_process = cat {tmp_path / 'keys.json'}" if source == "fails" else ""
    (tmp_path / "config").write_text(f"[default]\n{process}\n")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "credentials"))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setattr("boto3.DEFAULT_SESSION", None)
    (port,) = free_ports(1)
    settings = S3Settings(endpoint=f"http://127.0.0.1:{port}", region="us-east-1", path_style=True)
    target = S3Target("absent", "", settings)
    with pytest.raises(Unavailable, match="Credential"):
        target.check_writable()

    if source == "fails":
        (tmp_path / "keys.json").write_text(json.dumps({"Version": 1, "AccessKeyId": "a", "SecretAccessKey": "b"}))
    else:
        (tmp_path / "credentials").write_text("[default]\naws_access_key_id = a\naws_secret_access_key = b\n")
    server = ThreadedMotoServer(ip_address="127.0.0.1", port=port, verbose=False)
    server.start()
    try:
        with pytest.raises(Unavailable, match="there is no bucket absent"):  # the store has responded
            target.has_backups()
    finally:
        server.stop()
