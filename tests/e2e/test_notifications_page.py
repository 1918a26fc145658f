"""Runs docs/operations/notifications.md as each login that it names, against a real HTTPS receiver."""

import json
import os
import re
import sys
from pathlib import Path

import pytest
from standardwebhooks import Webhook
from support.fakes.webhook_receiver import webhook_receiver
from support.manual.administrator import log_in
from support.manual.logins import log_in_reader
from support.manual.page_shell import PageShell
from support.manual.pages import read_page
from support.manual.values import KEY
from support.processes.running import Running, configured, eventually, own_cluster, reset_cluster

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.vault_mode(True)]

PAGE = "operations/notifications"

running = own_cluster(1, configured(strict_rules=True))


@pytest.mark.parametrize("reader", ["team member", "administrator"])
def test_receiver_gets_the_test_and_a_change(running: Running, tmp_path: Path, reader: str) -> None:
    reset_cluster(running)
    allow, subscribe, rotate, read = re.findall(r"```sh\n(.*?)```", read_page(PAGE), re.DOTALL)
    environment = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "HOLDFAST_ADDR": running.cluster.nodes[0].api_address,
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": log_in(running),
    }
    shell = PageShell(tmp_path, "", environment)
    with webhook_receiver() as receiver:
        (tmp_path / "ca.pem").write_text(receiver.ca_cert)
        for name in ("url.txt", "slack-url.txt"):
            (tmp_path / name).write_text(f"{receiver.url}/hook?key=a%20b\n")
        shell.run(allow.replace("deploy.example.com:8443", receiver.host).replace("10.20.0.0/16", "127.0.0.1/32"))
        if reader == "team member":
            environment["HOLDFAST_TOKEN"] = log_in_reader(running, PAGE)
        shell.run(subscribe.replace(" -url=", " -receiver-ca=ca.pem -url="))
        (secret,) = re.findall(r"whsec_\S+", shell.run(rotate))
        shell.run("holdfast kv put secret/shop/db key=-", stdin=KEY)
        eventually(lambda: len(receiver.requests) == 2, "the change arrives")
        assert "active" in shell.run(read)
        shell.run("holdfast notification delete deploy; holdfast notification delete owners")
    test, change = receiver.requests
    assert json.loads(test.body)["type"] == "test"
    assert Webhook(secret).verify(change.body, dict(change.headers))["data"]["path"] == "secret/data/shop/db"
    assert change.path == "/hook?key=a%20b"
