"""The procedure of docs/operations/duplicate-keys.md, on keys that release 0.6.0 has rotated."""

import base64
import os
import re
import sys
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding
from support.manual.administrator import log_in
from support.manual.page_shell import PageShell
from support.processes.command import Holdfast
from support.processes.running import eventually
from support.pytest_plugins.prerequisites import ROOT
from support.released.clusters import extract_case, upgraded_cluster

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

PAGE = (ROOT / "docs/operations/duplicate-keys.md").read_text()
ATTENTION, LIST_ROTATED, ROTATE, REWRAP, RETIRE, DISMISS = re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL)
KEYS = ["team/transit/keys/payments", "team/transit/keys/test"]
CARD = base64.b64encode(b"card").decode()


def await_public_keys(holdfast: Holdfast, version: str) -> set[str]:
    def read(path: str) -> dict | None:
        return holdfast.json("read", path)["data"]["keys"].get(version)

    return {eventually(lambda path=path: read(path), "the key rotates", every_s=0.5)["public_key"] for path in KEYS}


def decrypt_offline(pem: str, ciphertext: str) -> bytes:
    key = serialization.load_pem_private_key(pem.encode(), None)
    oaep = padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), None)
    return key.decrypt(base64.b64decode(ciphertext.rpartition(":")[2]), oaep)


def find_duplicates(holdfast: Holdfast) -> list[str]:
    return [item["path"] for item in holdfast.json("operator attention")["items"] if item["reason"] == "duplicate"]


def test_procedure_finds_and_replaces_the_keys_that_0_6_0_duplicated(tmp_path: Path) -> None:
    facts = extract_case("0.6.0", "duplicate-keys", tmp_path / "released")
    ciphertext, leaked = facts["ciphertext"], facts["leaked_key"]
    assert decrypt_offline(leaked, ciphertext) == b"card", "the key of `test` decrypts what `payments` encrypted"
    with upgraded_cluster(tmp_path / "released/cluster") as running:
        holdfast = Holdfast(running)
        assert len(await_public_keys(holdfast, "2")) == 1
        assert len(await_public_keys(holdfast, "3")) == 2, "the overdue rotations create different keys"
        variables = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(tmp_path),
            "HOLDFAST_ADDR": running.cluster.addresses[0],
            "HOLDFAST_CACERT": str(running.cluster.ca_file),
            "HOLDFAST_TOKEN": log_in(running),
            "HOLDFAST_NAMESPACE": "team",
            "MOUNT": "transit",
            "CIPHERTEXT": ciphertext,
        }
        shell = PageShell(tmp_path, "", variables)
        assert shell.run(ATTENTION).count("private key of version 2 ") == 2
        assert shell.run(LIST_ROTATED).split() == ["payments", "test"]
        rewrapped = shell.run(f"KEY=payments\n{ROTATE}{REWRAP}").split()[-1]
        shell.run(f"KEY=payments\n{RETIRE}")
        assert holdfast(f"write -field=plaintext team/transit/decrypt/payments ciphertext={rewrapped}") == CARD
        with pytest.raises(ValueError, match="failed"):
            decrypt_offline(leaked, rewrapped)
        assert find_duplicates(holdfast) == KEYS[1:]
        shell.run(f"KEY=test\n{ROTATE}{RETIRE}")
        assert "too old" in holdfast.run(f"write team/transit/decrypt/test ciphertext={ciphertext}").err

        holdfast(
            "write team/transit/restore/copy", "backup=" + holdfast("read -field=backup team/transit/backup/manual")
        )
        assert find_duplicates(holdfast) == ["team/transit/keys/copy", "team/transit/keys/manual"]
        shell.run(f"for KEY in manual copy; do\n{DISMISS}done")
        assert find_duplicates(holdfast) == []
