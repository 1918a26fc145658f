"""The stored unseal keys through the `holdfast` command, and key files as gpg writes them."""

import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.running import running_cluster
from support.pytest_plugins.prerequisites import require

from holdfast.cluster.seal.recipients import Recipients
from holdfast.proto.errors import InvalidArgument
from holdfast.server.initialization.settings import InitializeSettings, load_recipients

Gpg = Callable[..., bytes]

IN_2020 = "--faked-system-time 20200101T000000!"


@pytest.fixture(scope="module")
def gpg() -> Iterator[Gpg]:
    """gpg with a key for `ann`. Its home has a short path, because the agent's socket is there."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as home:
        command = [require("gpg"), "--homedir", home, "--batch", "--pinentry-mode=loopback", "--passphrase", ""]

        def run(arguments: str, stdin: str = "") -> bytes:
            return subprocess.run(
                [*command, *arguments.split()], input=stdin.encode(), capture_output=True, check=True
            ).stdout

        try:
            run("--quick-generate-key ann future-default")
            yield run
        finally:
            subprocess.run(
                [Path(command[0]).with_name("gpgconf"), "--homedir", home, "--kill", "gpg-agent"], check=False
            )


def load(directory: Path, content: bytes) -> Recipients:
    file = directory / "key"
    file.write_bytes(content)
    return load_recipients(InitializeSettings(pgp_keys=(f"file://{file}",), requests=()))


def test_key_file_is_read_in_each_form(gpg: Gpg, tmp_path: Path) -> None:
    armored = gpg("--armor --export ann").decode()
    for content in (
        gpg("--export ann"),
        armored.encode("utf-8-sig"),
        armored.replace(" ", "\N{NO-BREAK SPACE}").encode(),
        armored.replace("\n", "\r\n").encode(),
        f"Élodie sent this key:\n{armored}".replace("\n", "\n  ").encode(),
    ):
        recipients = load(tmp_path, content)
        assert recipients.find_weaknesses() == []
        assert gpg("--decrypt", *recipients.encrypt(["text"])) == b"text"


def test_private_key_is_reported(gpg: Gpg, tmp_path: Path) -> None:
    for export in ("--export-secret-keys", "--armor --export-secret-keys", "--export-secret-subkeys"):
        (warning,) = load(tmp_path, gpg(f"{export} ann")).find_weaknesses()
        assert "is a private key" in warning


def test_expired_key_is_reported(gpg: Gpg, tmp_path: Path) -> None:
    gpg(f"{IN_2020} --quick-generate-key bob future-default default 10d")
    (warning,) = load(tmp_path, gpg("--export bob")).find_weaknesses()
    assert "expired on 2020-01-11" in warning


def test_expired_subkey_is_reported_until_it_is_replaced(gpg: Gpg, tmp_path: Path) -> None:
    status = gpg(f"{IN_2020} --status-fd 1 --quick-generate-key cyd ed25519 default never")
    fingerprint = status.split()[-1].decode()
    gpg(f"{IN_2020} --quick-add-key {fingerprint} cv25519 encr 10d")
    (warning,) = load(tmp_path, gpg("--export cyd")).find_weaknesses()
    assert "expired on 2020-01-11" in warning
    gpg(f"--quick-add-key {fingerprint} cv25519 encr 10d")
    assert load(tmp_path, gpg("--export cyd")).find_weaknesses() == []


def test_key_from_the_future_is_blamed_on_a_clock(gpg: Gpg, tmp_path: Path) -> None:
    future = "--faked-system-time 20370101T000000!"
    gpg(f"{future} --quick-generate-key dan future-default default never")
    with pytest.raises(InvalidArgument, match=r"is dated 2037-01-01 .* clock"):
        load(tmp_path, gpg(f"{future} --export dan"))


@pytest.mark.slow
def test_stored_keys_follow_each_rekey_or_are_reported(gpg: Gpg, tmp_path: Path) -> None:
    file = tmp_path / "ann.gpg"
    file.write_bytes(gpg("--export ann"))

    def rekey(flags: str) -> str:
        """Replace `keys`, and return the warnings."""
        started = holdfast.run(f"operator rekey -init -no-verify -key-shares=2 -key-threshold=2 {flags}")
        assert started.code == 0, started.err
        responses = (holdfast.json("operator rekey", key) for key in keys)
        texts = next(response["keys"] for response in responses if "keys" in response)
        keys[:] = [gpg("--decrypt", text).decode() if flags else text for text in texts]
        return started.err

    def fetch() -> list[str]:
        return [gpg("--decrypt", text).decode() for text in holdfast.json("operator unseal-keys")["data"]["keys"]]

    with running_cluster(1) as running:
        holdfast = Holdfast(running)
        keys = list(running.shares)
        holders = f"-pgp-keys={file},{file}"
        assert "key 2 repeats number 1" in rekey(f"{holders} -backup")
        holdfast("operator unseal-keys", code=2)
        holdfast("write -f sys/rekey/stored-keys")
        holdfast("delete sys/rekey/backup")
        assert fetch() == keys
        assert "several unseal keys are encrypted to" in holdfast.run("operator diagnose -production").out

        assert "only with OpenPGP keys" in rekey("")
        assert "stored unseal keys are outdated" in holdfast.run("operator diagnose -production").out
        rekey(holders)
        assert fetch() == keys
        holdfast("read sys/rekey/backup", code=2)

        holdfast("delete sys/rekey/stored-keys")
        rekey(holders)
        holdfast("operator unseal-keys", code=2)
