"""Notifications from real nodes to a real HTTPS receiver, whose signatures the Standard Webhooks library verifies."""

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from standardwebhooks import Webhook, WebhookVerificationError
from support.fakes.stub_http_server import ReceivedRequest
from support.fakes.webhook_receiver import WebhookReceiver, webhook_receiver
from support.processes.command import commands
from support.processes.running import Running, eventually, running_cluster

from holdfast.client.notifications import Notifications
from holdfast.client.replication import DR, operation_token

pytestmark = pytest.mark.slow

APPLICATION = "import os, pathlib, sys; pathlib.Path(sys.argv[1]).write_text(os.environ['PASSWORD'])"


def command_of(running: Running, home: Path) -> Callable[..., Any]:
    environment = {
        "HOLDFAST_ADDR": ",".join(running.cluster.addresses),
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": running.token,
    }
    return commands(environment, home)


def write(running: Running, path: str, /, **data: object) -> Any:
    with running.client() as client:
        return client.logical.write(path, data).data


def verify(secret: str, request: ReceivedRequest) -> Any:
    return Webhook(secret).verify(request.body, dict(request.headers))


def test_command_manages_tests_and_rotates_a_subscription(tmp_path: Path) -> None:
    with webhook_receiver() as receiver, running_cluster(1) as running:
        holdfast = command_of(running, tmp_path)
        (tmp_path / "ca.pem").write_text(receiver.ca_cert)
        create = f"notification write app -url=- -receiver-ca={tmp_path}/ca.pem -path=secret/a -format=json"
        assert "There are no subscriptions" in holdfast("notification list").out
        assert "allowed_hosts" in holdfast(create, stdin=receiver.url, code=2).err
        holdfast(f"notification allow -host={receiver.host}")
        first = json.loads(holdfast(create, stdin=f"{receiver.url}\n").out)["signing_secret"]
        assert "allowed_networks" in holdfast("notification test app", code=2).out
        holdfast(f"notification allow -host={receiver.host} -network=127.0.0.1")
        assert receiver.host in holdfast("notification destinations").out
        second = json.loads(holdfast("notification rotate app -format=json").out)["signing_secret"]
        holdfast("kv put secret/a password=new")
        eventually(lambda: receiver.requests, "the event arrives")
        assert verify(first, receiver.requests[0]) == verify(second, receiver.requests[0])
        third = json.loads(holdfast("notification rotate app -overlap=0 -format=json").out)["signing_secret"]
        holdfast("notification test app")
        assert verify(third, receiver.requests[-1])["type"] == "test"
        with pytest.raises(WebhookVerificationError):
            verify(second, receiver.requests[-1])
        (tmp_path / "header").write_text("Bearer header-credential\n")
        holdfast(f"notification write app -url=- -authorization=@{tmp_path}/header", stdin=f"{receiver.url}/credential")
        (tmp_path / "header").write_text("\n")
        emptied = f"notification write app -url={receiver.url} -authorization=@{tmp_path}/header"
        assert "-authorization is empty" in holdfast(emptied, code=2).err
        assert "none was skipped" in holdfast("notification skip app", code=2).err
        receiver.answer = lambda request: 410 if b"kv-v2/" in request.body else 200
        holdfast("kv put secret/a password=newer")
        eventually(lambda: "status 410" in holdfast("notification list").out, "the subscription is paused")
        assert receiver.requests[-1].headers["Authorization"] == "Bearer header-credential"
        holdfast("notification skip app")
        eventually(lambda: '"waiting": 0' in holdfast("notification read app -format=json").out, "it is skipped")
        holdfast("notification write app -paused=false")
        eventually(lambda: verify(third, receiver.requests[-1])["type"] == "gap", "a gap arrives instead")
        holdfast(f"notification write app -url={receiver.url}/credential -remove-authorization")
        holdfast("notification test app")
        assert "Authorization" not in receiver.requests[-1].headers
        holdfast("notification write app -paused=true")
        assert "paused" in holdfast("notification list").out
        shown = holdfast("notification read app").out
        rows = [line.split() for line in shown.splitlines()]
        assert all(row in rows for row in (["host", receiver.host], ["types", '["*"]'])), shown
        assert "secret/a" in shown
        assert "credential" not in shown
        for flag, proxied in (("proxied-host", [receiver.host]), ("host", [])):
            allowed = json.loads(holdfast(f"notification allow -{flag}={receiver.host} -format=json").out)
            assert (allowed["allowed_hosts"], allowed["proxied_hosts"]) == ([receiver.host], proxied)
        holdfast("notification delete app")
        holdfast("notification read app", code=2)


class Deployer:
    """Restarts an application with the current password after each change or gap, and notes what expires."""

    def __init__(self, receiver: WebhookReceiver, site: Running, folder: Path) -> None:
        self.site = site
        self.is_down = False
        self.expiring: set[str] = set()
        self.gaps = 0
        self._file = folder / "password-in-use"
        with site.client() as client:
            notifications = Notifications(client)
            notifications.allow([receiver.host], ["127.0.0.1/32"])
            self._secret = notifications.write("deploy", url=receiver.url, ca_cert=receiver.ca_cert)
        receiver.answer = self._answer

    def await_password(self, password: str) -> None:
        eventually(lambda: self._file.exists() and self._file.read_text() == password, f"{password} is deployed")

    def _answer(self, request: ReceivedRequest) -> int:
        if self.is_down:
            return 503
        message = verify(self._secret, request)
        self.gaps += message["type"] == "gap"
        if message["type"] == "attention/added":
            self.expiring.add(message["data"]["path"].partition("/")[0])
        elif message["type"] in ("kv-v2/data-write", "gap"):
            with self.site.client() as client:
                password = client.logical.read("secret/data/shop").data["data"]["password"]
            subprocess.run([sys.executable, "-c", APPLICATION, self._file], env={"PASSWORD": password}, check=True)
        return 200


def add_expiring_ca(site: Running, mount: str) -> None:
    write(site, f"sys/mounts/{mount}", type="pki")
    write(site, f"{mount}/root/generate/internal", common_name="ca", key_type="ec", ttl="240h")


def read_status(site: Running) -> dict[str, Any]:
    with site.client() as client:
        return client.logical.read(f"{DR}/status").data


@pytest.mark.exhaustive
@pytest.mark.timeout(400)
def test_receiver_redeploys_and_hears_of_expiry_through_a_leader_kill_and_a_promotion(tmp_path: Path) -> None:
    with webhook_receiver() as receiver, running_cluster(3) as london, running_cluster(1) as paris:
        write(london, f"{DR}/primary/enable")
        write(
            paris, f"{DR}/secondary/enable", token=write(london, f"{DR}/primary/secondary-token", id="paris")["token"]
        )
        eventually(lambda: read_status(paris)["whole"], "the secondary has a copy")
        deployer = Deployer(receiver, london, tmp_path)
        write(london, "secret/data/shop", data={"password": "first"})
        deployer.await_password("first")

        deployer.is_down = True
        add_expiring_ca(london, "before-kill")
        write(london, "secret/data/shop", data={"password": "second"})
        london.cluster.wait_serving().kill()
        deployer.is_down = False
        deployer.await_password("second")
        eventually(lambda: "before-kill" in deployer.expiring, "the new leader reports the certificate", 90)

        gaps = deployer.gaps
        for node in london.cluster.nodes:
            node.kill()
        paris.token = london.token
        deployer.site = paris
        with paris.client() as client:
            authorized = operation_token(client, paris.shares)
        write(paris, f"{DR}/secondary/promote", dr_operation_token=authorized, force=True)
        add_expiring_ca(paris, "after-promotion")
        eventually(lambda: deployer.gaps > gaps, "the promoted cluster announces a gap")
        write(paris, "secret/data/shop", data={"password": "third"})
        deployer.await_password("third")
        eventually(lambda: "after-promotion" in deployer.expiring, "the promoted cluster reports the certificate", 90)
