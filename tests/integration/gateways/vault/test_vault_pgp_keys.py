"""The `vault` command encrypts key shares and root tokens with OpenPGP, with the same results on Holdfast and Vault."""

import base64
import contextlib
import json
import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pysequoia
import pytest
import requests
from support.processes.command import commands
from support.processes.running import eventually, started_cluster
from support.servers.vault_server import vault_command
from support.vault.vault_snapshots import Api, RaftVault


class Holder:
    """A person with an OpenPGP key, whose public part is in `file`."""

    def __init__(self, file: Path) -> None:
        # Many user IDs make the key as large as one with signatures, so that two exceed the limit of sys/unseal.
        self._key = pysequoia.Tsk.generate(user_ids=[f"Holder <holder{n}@example.test>" for n in range(16)])
        self.file = file
        self.public = base64.b64encode(bytes(self._key.extract_certificate())).decode()
        file.write_text(self.public)

    def decrypt(self, encoded: str) -> str:
        """Do what `base64 -d | gpg -d` does."""
        packets = base64.b64decode(encoded, validate=True)
        assert not packets.startswith(b"-----")
        return pysequoia.decrypt(decryptor=self._key.decryptor(), bytes=packets).bytes.decode()


@contextlib.contextmanager
def new_holdfast(_directory: Path) -> Iterator[tuple[Api, str]]:
    """Yield an uninitialized server and its CA file."""
    with (
        started_cluster(1) as cluster,
        contextlib.closing(Api(f"https://{cluster.nodes[0].api_address}", "", cluster.ca_file)) as api,
    ):
        eventually(lambda: api.call("GET", "sys/seal-status")["role"] == "leader", "the node leads")
        yield api, str(cluster.ca_file)


@contextlib.contextmanager
def new_vault(directory: Path) -> Iterator[tuple[Api, str]]:
    with contextlib.closing(RaftVault(directory, "", "file")) as vault:
        try:
            vault.launch(vault_command())
            yield vault, ""
        finally:
            vault.stop()


def unseal(api: Api, shares: list[str], token: str) -> None:
    for share in shares:
        api.write("sys/unseal", key=share)
    api.token = token
    eventually(lambda: api.request("GET", "sys/mounts").ok, "the root token works")


def assert_rejected(response: requests.Response, api: Api) -> None:
    assert response.status_code == 400, response.text
    assert api.call("GET", "sys/init")["initialized"] is False


@pytest.mark.parametrize("start", [new_holdfast, pytest.param(new_vault, marks=pytest.mark.exhaustive)])
def test_init_rekey_and_generate_root_return_base64_messages(start: Callable[[Path], Any], tmp_path: Path) -> None:
    ann, bob = holders = [Holder(tmp_path / name) for name in ("ann", "bob")]
    assert len(ann.public + bob.public) > 8 * 1024
    split = ("-key-shares=2", "-key-threshold=2", f"-pgp-keys={ann.file},{bob.file}")
    with start(tmp_path) as (api, ca_file):

        def operator(command: str, *arguments: str) -> Any:
            variables = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "VAULT_FORMAT": "json"}
            variables |= {"VAULT_ADDR": api.url, "VAULT_CACERT": ca_file, "VAULT_TOKEN": api.token}
            words = [vault_command(), "operator", command, *arguments]
            result = subprocess.run(words, env=variables, capture_output=True, text=True, timeout=120, check=False)
            assert result.returncode == 0, result.stderr
            return json.loads(result.stdout)

        def decrypt(hexadecimal: list[str], encoded: list[str]) -> list[str]:
            assert [base64.b64decode(text).hex() for text in encoded] == hexadecimal
            return [holder.decrypt(text) for holder, text in zip(holders, encoded, strict=True)]

        for invalid in (
            {"pgp_keys": [ann.public]},
            {"pgp_keys": [ann.public, "AAAA"]},
            {"pgp_keys": [ann.public, bob.public], "recovery_shares": 2},
        ):
            assert_rejected(api.request("PUT", "sys/init", {"secret_shares": 2, "secret_threshold": 2, **invalid}), api)
        created = operator("init", *split, f"-root-token-pgp-key={bob.file}")
        shares = decrypt(created["unseal_keys_hex"], created["unseal_keys_b64"])
        unseal(api, shares, bob.decrypt(created["root_token"]))

        nonce = operator("rekey", "-init", *split, "-backup")["nonce"]
        *_, rekeyed = (operator("rekey", f"-nonce={nonce}", share) for share in shares)
        shares = decrypt(rekeyed["keys"], rekeyed["keys_base64"])
        backup = api.read("sys/rekey/backup")
        for field in ("keys", "keys_base64"):
            assert [backup[field][fingerprint][0] for fingerprint in rekeyed["pgp_fingerprints"]] == rekeyed[field]

        nonce = operator("generate-root", "-init", f"-pgp-key={ann.file}")["nonce"]
        *_, generated = (operator("generate-root", f"-nonce={nonce}", share) for share in shares)
        assert api.read("auth/token/lookup-self", token=ann.decrypt(generated["encoded_token"]))["policies"] == ["root"]


def test_recovery_keys_are_the_key_shares(tmp_path: Path) -> None:
    holder = Holder(tmp_path / "holder")
    body = {"secret_shares": 5, "secret_threshold": 3, "recovery_pgp_keys": [holder.public]}
    with new_holdfast(tmp_path) as (api, _):
        assert_rejected(api.request("PUT", "sys/init", {**body, "root_token_pgp_key": "AAAA"}), api)
        assert_rejected(api.request("PUT", "sys/init", {**body, "padding": "a" * 256 * 1024}), api)
        created = api.write("sys/init", **body)
        assert created["keys"] == created["keys_base64"] == []
        unseal(api, [holder.decrypt(text) for text in created["recovery_keys_base64"]], created["root_token"])


def test_holdfast_init_encrypts_the_unseal_keys_and_the_root_token(tmp_path: Path) -> None:
    ann, bob = holders = [Holder(tmp_path / name) for name in ("ann", "bob")]
    with new_holdfast(tmp_path) as (api, ca_file):
        holdfast = commands({"HOLDFAST_ADDR": api.url, "HOLDFAST_CACERT": ca_file}, tmp_path)
        init = f"operator init -format=json -key-shares=2 -root-token-pgp-key={bob.file} -pgp-keys={ann.file}"
        for flag in ("-pgp-keys", "-root-token-pgp-key"):
            assert "only blank entries" in holdfast(f"operator init {flag}=,", code=1).err
        assert "2 keys are needed" in holdfast(init, code=2).err
        created = holdfast(f"{init},{bob.file}").json
        shares = [holder.decrypt(text) for holder, text in zip(holders, created["unseal_keys_b64"], strict=True)]
        unseal(api, shares, bob.decrypt(created["root_token"]))
