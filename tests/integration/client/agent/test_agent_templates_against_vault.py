"""Vault Agent and Holdfast's agent read the same configuration and secrets, and must write the same files."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from support.processes.command import Holdfast
from support.processes.running import Running
from support.servers.vault_server import vault_command

from holdfast.client.agent.templates import FUNCTIONS

HOLDFAST = str(Path(sys.executable).with_name("holdfast"))
TEMPLATES = [
    line.replace("⏎", "\n").replace("␍", "\r")
    for line in Path(__file__).with_name("agent_templates.txt").read_text().split("\n")
    if line and not line.startswith("#")
]
APP = {
    "user": "ada",
    "odd": "p\"<&>'\\ =é\t\x01\u2028",
    "lines": "one\n\n  two\n",
    "keystore": "/u3+7QAAAAI=",
    "with-dash": "x",
    "größe": "L",
    "port": 5432,
    "zero": 0,
    "ratio": 1.5,
    "large": 12345678901,
    "on": True,
    "null": None,
    "empty": "",
    "none": [],
    "tags": ["b", "a"],
    "nested": {"list": [{"k": 1}, {"k": "v", "deep": {"x": []}}], "map": {}, "matrix": [[1], ["a", {"b": 2}]]},
}
STRINGS = [
    *(
        "y",
        "No",
        "null",
        "~",
        "1",
        "-1",
        "1.0",
        "1e3",
        "0x1F",
        "010",
        "089",
        "1_0",
        "1:30",
        "2020-01-02",
        ".inf",
        "1.2.3",
    ),
    *(
        "-",
        "- a",
        "a: b",
        "a:b",
        "a #b",
        "#a",
        "*a",
        "&a",
        "!a",
        "%a",
        "@a",
        "[a",
        "a,b",
        "?",
        "=",
        "<<",
        "---",
        "'",
        '"',
    ),
    *(" a", "a ", "a\n", "\na", "a\nb", "a\n\n", " a\nb", "a \nb", "a\r\nb", "a\tb", "\x7f", "😀", "\xa0", "é"),
    *("word " * 30 + "end", "x" * 100, "word: " * 30, "\tword " * 30),
]
KEYS = ["a10", "a9", "a09", "a100", "A", "_b", "b", "B1", "10", "9", "a.b", "a b", "y", "a", "a_1"]
CONFIG = """
disable_mlock = true
exit_after_auth = true
vault {{ address = "https://{address}" tls_skip_verify = true retry {{ num_retries = -1 }} }}
template_config {{ exit_on_retry_failure = true }}
auto_auth {{ method "token_file" {{ config = {{ token_file_path = "token" }} }} }}
"""


@pytest.fixture(scope="module", autouse=True)
def secrets(running: Running) -> None:
    holdfast = Holdfast(running)
    strings = {f"s{index}": value for index, value in enumerate(STRINGS)} | dict.fromkeys(KEYS, "v")
    holdfast("kv put secret/app -", stdin=json.dumps(APP))
    holdfast("kv put secret/strings -", stdin=json.dumps(strings))
    for index, name in enumerate(("twice", "twice", "config", "shop/db", "shop/api", "shop/old/db")):
        holdfast(f"kv put secret/{name} v={index}")
    holdfast("secrets enable -path=plain -version=1 kv")
    holdfast("write plain/app user=ada")
    holdfast("secrets enable pki")
    holdfast("write pki/root/generate/internal common_name=Root key_type=ec ttl=100h")
    holdfast("write pki/roles/web allow_any_name=true key_type=ec ttl=1h")


def run_agent(command: str, running: Running, home: Path, templates: list[str]) -> dict[str, tuple[str, bytes]]:
    """Render each template to `out/INDEX`, and return the mode and content of all files under `out`."""
    (home / "config").mkdir(parents=True, exist_ok=True)
    (home / "token").write_text(running.token)
    (home / "input.bin").write_bytes(b"\xff\x00a\r\n")
    (home / "config/agent.hcl").write_text(CONFIG.format(address=running.cluster.nodes[0].api_address))
    for index, template in enumerate(templates):
        source = f'{{{{ with secret "secret/app" }}}}{{{{ $d := .Data.data }}}}{template}{{{{ end }}}}'
        if "$d" not in template:
            source = template
        elif definition := re.match(r'{{ define "\w+" }}.*?{{ end }}', template):  # not allowed within `with`
            source = definition[0] + source.replace(definition[0], "")
        (home / f"{index}.tpl").write_bytes(source.encode())
    blocks = [{"source": f"{index}.tpl", "destination": f"out/{index}"} for index in range(len(templates))]
    (home / "config/templates.json").write_text(json.dumps({"template": blocks}))
    environment = {"HOME": str(home), "PATH": os.environ["PATH"], "AGENT": Path(command).name, "FULL": "é", "EMPTY": ""}
    arguments = [command, "agent", "-config=config", "-log-level=warn"]
    ended = subprocess.run(arguments, cwd=home, env=environment, capture_output=True, timeout=200, check=False)
    assert ended.returncode == 0, ended.stderr.decode(errors="replace")[-3000:]
    written = (path for path in (home / "out").rglob("*") if path.is_file())
    return {str(path.relative_to(home / "out")): (oct(path.stat().st_mode), path.read_bytes()) for path in written}


def test_rendered_templates_match_vault_agent(running: Running, tmp_path: Path) -> None:
    expected = run_agent(vault_command(), running, tmp_path / "vault", TEMPLATES)
    actual = run_agent(HOLDFAST, running, tmp_path / "holdfast", TEMPLATES)
    assert len(expected) == len(TEMPLATES) + 2
    assert actual.keys() == expected.keys()
    for name in filter(str.isdigit, actual):  # Vault's agent lets every user read a new destination
        expected[name] = (oct(0o100600), expected[name][1])
    differences = [
        f"{TEMPLATES[int(name)] if name.isdigit() else name}\nVault:    {expected[name]}\nHoldfast: {actual[name]}"
        for name in sorted(expected)
        if actual[name] != expected[name]
    ]
    assert not differences, "\n\n".join(differences)


def test_every_template_function_is_compared() -> None:
    assert FUNCTIONS.keys() - set(re.findall(r"\w+", " ".join(TEMPLATES))) == set()


def certificate_template(body: str, name: str) -> str:
    return f'{{{{ with pkiCert "pki/issue/web" "common_name={name}" "ip_sans=127.0.0.1" }}}}{body}{{{{ end }}}}'


def test_a_certificate_from_vault_agent_is_reused_until_its_names_change(running: Running, tmp_path: Path) -> None:
    body = '{{ .Key }}{{ .Cert }}{{ .CA }}{{ .Key | writeToFile "out/key" "" "" "0600" }}'
    first = run_agent(vault_command(), running, tmp_path, [certificate_template(body, "www.example.com")])
    assert run_agent(HOLDFAST, running, tmp_path, [certificate_template(body, "www.example.com")]) == first
    renamed = run_agent(HOLDFAST, running, tmp_path, [certificate_template(body, "example.com")])
    assert x509.load_pem_x509_certificate(renamed["0"][1]).subject.rfc4514_string() == "CN=example.com"


def test_a_key_in_a_separate_file_fits_the_certificate_after_a_restart(running: Running, tmp_path: Path) -> None:
    templates = [certificate_template(body, "example.com") for body in ("{{ .Cert }}", "{{ .Key }}")]
    for _ in range(2):
        written = run_agent(HOLDFAST, running, tmp_path, templates)
        key = load_pem_private_key(written["1"][1], None)
        assert x509.load_pem_x509_certificate(written["0"][1]).public_key() == key.public_key()


def test_the_write_command_warns_about_an_unknown_parameter_in_one_request(running: Running) -> None:
    holdfast = Holdfast(running)
    token = holdfast("token create -use-limit=1 -field=token")
    ended = holdfast.run("write pki/roles/other allow_any_name=true colour=red", HOLDFAST_TOKEN=token)
    assert ended.code == 0
    assert "unrecognized parameters: [colour]" in ended.err
    assert holdfast("read -field=allow_any_name pki/roles/other") == "true"
