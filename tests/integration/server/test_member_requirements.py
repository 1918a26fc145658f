"""`diagnose` names each member that could not use an HSM key or a Python plugin."""

from pathlib import Path

import pytest
from support.node.managed_keys import ECDSA
from support.processes.running import configure, eventually_passes, running_cluster
from support.servers.softhsm import PIN, make_softhsm

from holdfast.client.local import LocalCluster

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

PLUGIN = "from holdfast.engines.totp import TotpEngine\nclass Codes(TotpEngine):\n    type = 'codes'\n"
KEYS = ("pki/managed/certificates/web", "sys/managed-keys/pkcs11/ca", "transit/keys/aes", "transit/keys/ec")


def test_each_member_is_checked_with_its_own_hsm_and_plugins(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shared = make_softhsm(tmp_path / "shared")
    empty = make_softhsm(tmp_path / "empty")
    (tmp_path / "codes.py").write_text(PLUGIN)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")

    def prepare(cluster: LocalCluster) -> None:
        hsm = {"module": shared.module, "token": shared.token, "pin_env": "HSM_PIN"}
        for node in cluster.nodes:
            node.daemon = ["env", *node.daemon]  # a forked node would not read PYTHONPATH
            configure(node, hsm=hsm, plugins=["codes:Codes"])
            node.environment |= {**shared.environment, "HSM_PIN": PIN}

    with running_cluster(3, prepare) as running, running.client(running.cluster.nodes[0].api_address) as client:
        node = running.cluster.nodes[2]

        def expect(problems: dict[str, str]) -> None:
            def compare() -> None:
                findings = client.logical.read("sys/diagnostics").data["findings"]
                assert [finding["path"] for finding in findings] == sorted(problems)
                assert all(problems[finding["path"]] in finding["problem"] for finding in findings), findings

            eventually_passes(compare, "diagnose reports the problems")

        def restart() -> None:
            node.kill()
            running.restart([node])

        for kind in ("transit", "pki", "codes"):
            client.logical.write(f"sys/mounts/{kind}", {"type": kind})
        client.logical.write("transit/keys/software", {})
        client.logical.write("transit/versions/aes", {"type": "aes256-gcm96", "hsm": True})
        client.logical.write("transit/versions/ec", {"type": "ecdsa-p256", "hsm": True})
        client.logical.write("pki/managed/certificates/web", {"subject": "CN=web", "hsm": True})
        managed_key = {"key_label": "ca", "allow_generate_key": True, "any_mount": True, **ECDSA}
        client.logical.write("sys/managed-keys/pkcs11/ca", managed_key)
        expect({})

        node.environment |= empty.environment
        restart()
        expect(dict.fromkeys(KEYS, "on node-3: the node's HSM does not hold"))

        node.environment["HSM_PIN"] = "wrong"
        restart()
        expect(dict.fromkeys(KEYS, "on node-3: the HSM cannot be used"))

        configure(node, hsm=None, plugins=[])
        restart()
        expect({**dict.fromkeys(KEYS, "on node-3: the key is in an HSM"), "codes/": "on node-3: the plugin codes"})

        node.kill()
        expect({"sys/": "node-3 were not checked"})
