"""The package's own Python uses the host's CAs, libraries and plugins, and no user's packages."""

from pathlib import Path

import pytest
from support.contained.machine import CommandError, Machine
from support.pytest_plugins.prerequisites import ROOT, require
from support.sample_plugins.binary import SECRETS

from holdfast import __version__
from systemd.debian_files import BUNDLED_PYTHON, SUITES
from systemd.debian_host import DebianHost, share
from systemd.package_steps import INITIALIZE, INSTALL, START, check, check_eventually, check_serves

PYTHON = "/usr/lib/holdfast/current/bin/python"
MODULE = "/usr/lib/softhsm/libsofthsm2.so"

CREATE_HSM_KEY = f"""
    sudo usermod --append --groups softhsm holdfast
    sudo install -d -o holdfast /var/lib/holdfast/tokens
    echo 'directories.tokendir = /var/lib/holdfast/tokens' | sudo tee /etc/softhsm/softhsm2.conf
    sudo -u holdfast softhsm2-util --init-token --free --label node --pin 1234 --so-pin 5678
    sudo -u holdfast {PYTHON} -I -c 'if True:
        import pkcs11
        with pkcs11.lib("{MODULE}").get_token(token_label="node").open(rw=True, user_pin="1234") as session:
            session.generate_key(pkcs11.KeyType.AES, 256, label="seal", store=True)'
    echo 1234 | sudo install -o holdfast -m 600 /dev/stdin /etc/holdfast/hsm.pin
    provider='{{type: pkcs11, module: {MODULE}, pin_file: /etc/holdfast/hsm.pin}}'
    echo "seal: {{on_quorum_return: auto, providers: {{hsm: $provider}}}}" | sudo tee -a /etc/holdfast/node.yaml
"""

HTTPS_CLIENTS = (
    "urllib.request.urlopen(url, context=tls.client_context()).status",
    "tls.requests_session().get(url).status_code",
    'httpsession.URLLib3Session().send(awsrequest.AWSRequest("GET", url).prepare()).status_code',
)
"""Holdfast's own client, and those of Azure's and AWS's SDKs."""


def fetch_status(host: DebianHost, client: str) -> str:
    return host.run(f"""{PYTHON} -c 'if True:
        import urllib.request
        from botocore import awsrequest, httpsession
        from holdfast.common import tls
        url = "https://localhost:8200/v1/sys/seal-status"
        print({client})'
    """)


@pytest.mark.parametrize("release", SUITES)
def test_softhsm_unseals_the_node_with_the_systems_openssl(host: DebianHost) -> None:
    host.run(f"{INSTALL} softhsm2; {CREATE_HSM_KEY}")
    host.interact(f"{START}; {INITIALIZE}")
    host.run("holdfast operator seal-provider add -type=pkcs11 -name=hsm token=node key=seal")
    check_eventually(host, "holdfast operator seal-provider list | grep -ow healthy", "healthy")
    host.run("sudo systemctl restart holdfast")
    check_serves(host, __version__)

    program = f'import ssl, pkcs11; pkcs11.lib("{MODULE}"); print(open("/proc/self/maps").read())'
    maps = host.run(f"sudo {PYTHON} -c '{program}'")
    assert "/lib/libcrypto-holdfast.so" in maps
    assert "/usr/lib/x86_64-linux-gnu/libcrypto.so" in maps


@pytest.mark.parametrize("release", SUITES)
def test_cas_are_the_systems(host: DebianHost) -> None:
    host.run(f"{INSTALL}; {START}")
    for client in HTTPS_CLIENTS:
        with pytest.raises(CommandError, match="CERTIFICATE_VERIFY_FAILED"):
            fetch_status(host, client)
    host.run("sudo cp /etc/holdfast/tls/ca.crt /usr/local/share/ca-certificates/; sudo update-ca-certificates")
    for client in HTTPS_CLIENTS:
        assert fetch_status(host, client) == "200"


def test_python_plugin_is_loaded_from_its_own_directory(machine: Machine, host: DebianHost) -> None:
    share(machine, {"buckets.py": ROOT / "tests/released/plugins/buckets.py"})
    host.run(f"""
        {INSTALL}
        sudo install -D -m 644 -t /opt/holdfast-plugins /share/buckets.py
        echo 'import _decimal, bz2, compression.zstd, ctypes, lzma, pyexpat, sqlite3, uuid' |
            sudo tee -a /opt/holdfast-plugins/buckets.py
        echo 'plugins: [buckets:BucketsEngine]' | sudo tee -a /etc/holdfast/node.yaml
        printf '[Service]\\nEnvironment=PYTHONPATH=/opt/holdfast-plugins\\n' |
            sudo install -D -m 644 /dev/stdin /etc/systemd/system/holdfast.service.d/plugins.conf
        sudo systemctl daemon-reload
    """)
    host.interact(f"{START}; {INITIALIZE}")
    check_eventually(host, "holdfast secrets enable buckets", "…buckets…")
    as_node = "sudo -u holdfast env PYTHONPATH=/opt/holdfast-plugins"
    command = f"holdfast print token | {as_node} holdfast operator upgrade-check -ask -config=/etc/holdfast/node.yaml"
    assert "Nothing that was checked would stop" in host.run(command)


def test_binary_plugin_runs_without_the_bundled_libraries(machine: Machine, host: DebianHost) -> None:
    share(machine, {"plugin": Path(require("vault-test-plugin"))})
    host.run(f"""
        {INSTALL}
        sudo install -D /share/plugin /opt/holdfast-plugins/{SECRETS}
        printf 'plugin_directory: /opt/holdfast-plugins\\nplugin_allow_node_user: true\\n' |
            sudo tee -a /etc/holdfast/node.yaml
    """)
    host.interact(f"{START}; {INITIALIZE}")
    host.run(f"""
        holdfast plugin register -sha256=$(sha256sum < /share/plugin | cut -c-64) secret {SECRETS}
        holdfast secrets enable {SECRETS}
    """)
    process = host.run("pid=$(pgrep -u holdfast -f '^/opt/holdfast-plugins/'); sudo cat /proc/$pid/{environ,maps}")
    assert "memfd:plugin" in process
    assert "/usr/lib/holdfast" not in process


def test_program_ends_when_holdfast_run_is_killed(host: DebianHost) -> None:
    host.interact(f"{INSTALL}; {START}; {INITIALIZE}")
    host.run("setsid --fork holdfast run -on-change=restart -secret=secret/hello -- sleep 1000 &> run.log")
    check_eventually(host, "pgrep -x sleep; pgrep -f '[p]arent_watch.py'", "…")
    host.run("kill -9 $(ps -o ppid= -C sleep)")
    check_eventually(host, "pgrep -x sleep || echo ended", "ended")


def test_users_packages_do_not_replace_the_bundled_ones(host: DebianHost) -> None:
    host.run(f"""
        {INSTALL}
        echo 'raise SystemExit("replaced")' | install -D /dev/stdin .local/lib/{BUNDLED_PYTHON}/site-packages/click.py
    """)
    check(host, "holdfast version", f"Holdfast v{__version__}")
