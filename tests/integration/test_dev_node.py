"""`holdfastd server -dev` as Vault's users start it: the token and the address are those that they give."""

import signal
import subprocess
import sys
import time
from pathlib import Path

from holdfast.client import Client, ClientConfig
from holdfast.client.local_node import free_ports


def test_a_development_node_has_the_root_token_and_the_address_that_were_asked_for(tmp_path: Path) -> None:
    address, output = f"127.0.0.1:{free_ports(1)[0]}", tmp_path / "output"
    flags = ["server", "-dev", "-dev-no-store-token", "-dev-root-token-id=chosen", f"-dev-listen-address={address}"]
    with output.open("wb") as sink:
        node = subprocess.Popen([sys.executable, "-m", "holdfast.server.main", *flags], stdout=sink, stderr=sink)
    try:
        end = time.monotonic() + 120
        while "Press Ctrl-C" not in output.read_text():
            assert node.poll() is None, output.read_text()
            assert time.monotonic() < end, output.read_text()
            time.sleep(0.1)
        exports = dict(
            line.split("export ")[1].split("=") for line in output.read_text().splitlines() if "export" in line
        )
        assert (exports["HOLDFAST_ADDR"], exports["HOLDFAST_TOKEN"]) == (address, "chosen")
        config = ClientConfig(addresses=address, ca_file=Path(exports["HOLDFAST_CACERT"]), token="chosen")
        with Client(config) as client:
            assert (client.logical.read("auth/token/lookup-self").data or {})["policies"] == ["root"]
            accessors = (client.logical.list("auth/token/accessors").data or {})["keys"]
            assert len(accessors) == 1, "the random one is gone"
    finally:
        node.send_signal(signal.SIGINT)
        node.wait(60)
