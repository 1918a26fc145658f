"""Vault Agent settings are accepted if they have the same meaning, and otherwise rejected by name."""

import json
import os
import stat
from pathlib import Path

import pytest
from support.processes.command import run_cli

from holdfast.client.agent import files
from holdfast.client.agent.agent import Agent
from holdfast.client.agent.proxy.settings import AutoAuthTokenMode, ServerTls
from holdfast.client.agent.settings import AgentSettings, Program, read
from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import LocalError

HCL = r"""
pid_file = "./pidfile"

vault {
  address = "https://vault.example:8200"
  ca_cert = "ca.pem"
  retry { num_retries = 5 }
}

auto_auth {
  method "approle" {
    mount_path = "auth/machines"
    config = {
      role_id_file_path   = "role"
      secret_id_file_path = "secret"
    }
  }
  sink "file" {
    config = { path = "token", mode = 0600 }
  }
  sink {
    type = "file"
    wrap_ttl = "5m"
    config { path = "wrapped" }
  }
}

cache {}

template {
  contents = <<EOT
{{ with secret "secret/data/db" }}{{ .Data.data.password }}{{ end }}
EOT
  destination = "out/db"
  perms       = "0400"
  exec { command = ["systemctl", "reload", "app"] timeout = "5s" }
  wait { min = "2s" max = "10s" }
}

env_template "DB_PASSWORD" {
  contents             = "{{ with secret \"secret/data/db\" }}{{ .Data.data.password }}{{ end }}"
  error_on_missing_key = true
}

exec {
  command                   = ["./app", "-v"]
  restart_on_secret_changes = "always"
  restart_stop_signal       = "SIGINT"
}

template_config { static_secret_render_interval = "10m" exit_on_retry_failure = true }
"""


def test_vault_agent_config_is_accepted_unchanged() -> None:
    settings = read(HCL)
    assert settings.method is not None
    assert (settings.method.type, settings.method.mount) == ("approle", "machines")
    assert settings.client == {"addresses": "https://vault.example:8200", "ca_file": "ca.pem"}
    assert [(sink.path, oct(sink.mode), sink.wrap_ttl_s) for sink in settings.sinks] == [
        ("token", "0o600", 0),
        ("wrapped", "0o640", 300),
    ]
    written, variable = settings.templates
    assert (written.destination, written.mode, written.command, written.command_s) == (
        "out/db",
        0o400,
        ["systemctl", "reload", "app"],
        5,
    )
    assert (variable.variable, variable.strict) == ("DB_PASSWORD", True)
    assert settings.program == Program(["./app", "-v"], "restart", "SIGINT")
    assert (settings.interval_s, settings.exits, settings.retries, settings.pid_file) == (600, True, 5, "./pidfile")


def test_empty_setting_counts_as_unset() -> None:
    given = read('vault { address = "" client_cert = "" } template { contents = "" destination = "b" perms = "" }')
    assert (given.client, given.templates[0].mode, given.templates[0].contents) == ({}, None, "")


def test_retries_are_counted_as_vault_does() -> None:
    text = 'vault { retry { num_retries = %d } } template { contents = "a" destination = "b" }'
    assert [read(text % said).retries for said in (3, 0, -1)] == [3, 12, 0]


def test_json_config_equals_hcl() -> None:
    config = {
        "auto_auth": {
            "method": [{"type": "kubernetes", "config": {"role": "web"}}],
            "sinks": [],
            "sink": {"file": {"config": {"path": "token", "mode": 416}}},
        },
        "template": [{"source": "a", "destination": "b"}, {"source": "c", "destination": "d"}],
        "env_template": [{"A": {"contents": "1"}}, {"B": {"contents": "2"}}],
        "exec": {"command": ["app"]},
    }
    del config["auto_auth"]["sinks"]  # type: ignore[attr-defined]
    settings = read(json.dumps(config))
    assert settings.method is not None
    assert settings.method.config == {"role": "web"}
    assert settings.sinks[0].mode == 0o640
    assert [one.destination or one.variable for one in settings.templates] == ["b", "d", "A", "B"]


LISTENS = """
auto_auth { method "approle" { config = { role_id_file_path = "role" } } }
cache { %s }
api_proxy { %s }
listener "tcp" { address = "localhost:8100" tls_disable = 1 agent_api { enable_quit = true } }
listener "tcp" {
  address = "0.0.0.0:8443"
  tls_cert_file = "c"
  tls_key_file = "k"
  tls_min_version = "tls13"
  tls_client_ca_file = "a"
  tls_require_and_verify_client_cert = "true"
}
listener "unix" { address = "/run/agent.sock" tls_disable = true socket_mode = "0660" require_request_header = true }
listener "tcp" { address = "[::1]:8101" tls_disable = true role = "metrics_only" }
"""


def test_listener_config_matches_vault_agent() -> None:
    proxy = read(LISTENS % ('when_inconsistent = "retry"', 'use_auto_auth_token = "force"')).proxy
    assert (proxy.token_mode, proxy.keeps) == (AutoAuthTokenMode.ALWAYS, True)
    port, secured, path, shown = proxy.listeners
    assert (str(port), port.tls, port.quits, port.metrics_only) == ("localhost:8100", None, True, False)
    assert secured.tls == ServerTls("c", "k", "a", minimum="tls13")
    assert (str(path), path.mode, path.needs_header) == ("/run/agent.sock", 0o660, True)
    assert (str(shown), shown.metrics_only) == ("[::1]:8101", True)
    assert read(LISTENS % ("use_auto_auth_token = true", "")).proxy.token_mode is AutoAuthTokenMode.MISSING
    tcp = {"address": "127.0.0.1:1", "tls_disable": True}
    for listener in ({"tcp": tcp}, [{"tcp": tcp}], {"type": "tcp", **tcp}):
        assert str(read(json.dumps({"listener": listener})).proxy.listeners[0]) == "127.0.0.1:1"


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ('listener "tcp" {}', "set tls_cert_file and tls_key_file, or tls_disable = true"),
        ('listener "tcp" { address = "{{ GetPrivateIP }}:1" }', "address must be a host and a port"),
        ('listener "tcp" { address = ":8100" }', "set tls_cert_file and tls_key_file, or tls_disable = true"),
        ('listener "unix" { tls_disable = true }', "the path of the socket"),
        ('listener "tcp" { tls_cert_file = "c" }', "must be set together"),
        (
            'listener "tcp" { tls_cert_file = "c" tls_key_file = "k" tls_min_version = "tls10" }',
            "tls_min_version and tls_max_version must be",
        ),
        ('listener "tcp" { tls_disable = true tls_cipher_suites = "x" }', "the standard TLS"),
        ('listener "tcp" { tls_disable = true role = "x" }', "role must be"),
        ('listener "quic" {}', 'type must be "tcp" or "unix"'),
        ('listener "tcp" { tls_disable = true } api_proxy { use_auto_auth_token = true }', "needs an auto_auth.method"),
        ('listener "tcp" { tls_disable = true x_forwarded_for_authorized_addrs = "::1" }', "is not supported"),
    ],
)
def test_unenforceable_listener_setting_is_rejected(text: str, words: str) -> None:
    with pytest.raises(LocalError, match=words):
        read(text)


def test_all_config_errors_are_reported_together_by_name() -> None:
    with pytest.raises(LocalError) as raised:
        read(
            'listener "tcp" { address = "0.0.0.0:1" tls_disable = 1 }\napi_proxy { use_auto_auth_token = "x" }\n'
            "vault { tls_skip_verify = 7 }\n"
            'template { destination = "x" perms = 640 colour = "red" }\nenv_template "X" { contents = "" }\n'
            'auto_auth { sink "file" { dh_type = "curve25519" config = {} } }\nexec { restart_on_secret_changes = "x" }'
        )
    said = raised.value.message
    for words in (
        'line 2: api_proxy.use_auto_auth_token must be true, false or "force"',
        "line 3: vault.tls_skip_verify must be true or false",
        "line 4: template.colour is not supported",
        'line 4: template.perms must be a mode, such as "0640"',
        "line 4: template: needs either source or contents",
        "line 6: sink.dh_type is not supported",
        "line 6: sink: config.path is missing",
        "line 7: exec: command is missing",
        "restart_on_secret_changes must be",
    ):
        assert words in said


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("{", "line 1"),
        ("", "nothing to do"),
        ('env_template "X" { contents = "a" }', "exec block"),
        ('auto_auth { sink "file" { config = { path = "x" } } }', "auto_auth.sink needs an auto_auth.method"),
        ('auto_auth { method "approle" {} method "jwt" {} }', "only one auto_auth.method is allowed"),
        ('template { destination = "x" contents = "a" source = "b" }', "either source or contents"),
    ],
)
def test_inconsistent_config_is_rejected(text: str, words: str) -> None:
    with pytest.raises(LocalError, match=words):
        read(text)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ('auto_auth { method "alicloud" {} }', "the type alicloud is not supported; use one of approle, aws, azure"),
        ('auto_auth { method "jwt" { config = { colour = "red" } } }', "jwt needs path"),
        ("", "no token is set"),
    ],
)
def test_unsupported_auth_method_is_rejected_at_startup(text: str, words: str) -> None:
    settings = read(text + '\ntemplate { contents = "a" destination = "b" }')
    with pytest.raises(LocalError, match=words):
        Agent(settings, ClientConfig(), {})


def test_listener_files_are_checked_at_startup() -> None:
    text = 'listener "tcp" { address = "127.0.0.1:1" tls_cert_file = "/none" tls_key_file = "/none" }'
    with pytest.raises(LocalError, match="listener's TLS files: No such file"):
        Agent(read(text), ClientConfig(), {})


def test_unsupported_template_is_rejected_at_startup(tmp_path: Path) -> None:
    source = tmp_path / "t"
    source.write_text('\n{{ service "web" }}')
    settings = read(f'template {{ source = "{source}" destination = "{tmp_path}/out" }}')
    with pytest.raises(LocalError, match=r'out: line 2: the function "service" is not supported'):
        Agent(settings, ClientConfig(token="x"), {})
    with pytest.raises(LocalError, match="cannot read the template"):
        Agent(read('template { source = "/none" destination = "x" }'), ClientConfig(token="x"), {})
    assert AgentSettings().templates == ()


def test_file_is_never_world_readable_while_written(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    seen: list[int] = []
    real = os.chmod

    def watched(descriptor: int, mode: int) -> None:
        before = os.fstat(descriptor)
        seen.append(stat.S_IMODE(before.st_mode))
        assert before.st_size == 6
        real(descriptor, mode)

    monkeypatch.setattr(os, "chmod", watched)
    path = tmp_path / "below" / "file"
    assert files.write(path, "secret", mode=0o640, makes_folders=True)
    assert seen == [0o600]
    assert stat.S_IMODE(path.stat().st_mode) == 0o640
    assert not files.write(path, "secret")
    assert files.write(path, "secre2", backup=True)
    assert stat.S_IMODE(path.stat().st_mode) == 0o640
    assert (path.parent / "file.bak").read_text() == "secret"
    assert sorted(one.name for one in path.parent.iterdir()) == ["file", "file.bak"]


def test_backup_permissions_are_no_wider_than_file(tmp_path: Path) -> None:
    path = tmp_path / "app.env"
    path.write_text("first")
    path.chmod(0o644)
    assert files.write(path, "second", mode=0o600, backup=True)
    assert stat.S_IMODE((tmp_path / "app.env.bak").stat().st_mode) == 0o600


def test_write_error_names_file(tmp_path: Path) -> None:
    with pytest.raises(LocalError, match="cannot write"):
        files.write(tmp_path / "none" / "x", "a")
    with pytest.raises(LocalError, match="not a regular"):
        files.write(tmp_path, "a")
    with pytest.raises(LocalError, match="no such user"):
        files.write(tmp_path / "x", "a", user="nobody-of-this-name")


def test_harmless_and_risky_settings_are_accepted_with_warnings(caplog: pytest.LogCaptureFixture) -> None:
    settings = read(
        'disable_mlock = true\nvault { tls_skip_verify = "true" ca_cert_file = "x" }\n'
        'cache { persist "kubernetes" {} }\nlistener "tcp" { address = "0.0.0.0:8100" tls_disable = true }\n'
        'auto_auth { method "jwt" { config = { path = "p" jwt_read_period = "1s" } }\n'
        'sinks = [{ sink = { type = "file" dh_type = "" config = { path = "t" owner = 0 group = "1" } } }] }'
    )
    assert [warning.split(": ")[:2] for warning in settings.warnings] == [
        ["line 1", "disable_mlock is ignored"],
        ["line 2", "vault.ca_cert_file is ignored"],
        ["line 3", "persist"],
        ["line 4", "listener"],
    ]
    assert (settings.skip_verify, settings.sinks[0].user, settings.sinks[0].group) == (True, "0", "1")
    Agent(settings, ClientConfig(), {})
    assert "jwt ignores jwt_read_period" in caplog.text


def test_check_reports_the_problems_of_all_files_and_templates_together(tmp_path: Path) -> None:
    (tmp_path / "a.hcl").write_text(
        'ui = true\nvault { ca_cert = "/none" tls_skip_verify = true }\nauto_auth { method "oci" {} }\n'
        'template { contents = "{{ key 1 }}" destination = "one" }'
    )
    (tmp_path / "b.json").write_text('{"template": [{"contents": "{{ if 1 }}", "destination": "two", "perm": "0600"}]}')
    ended = run_cli({}, tmp_path, f"agent -config={tmp_path} -check -log-level=debug")
    assert ended.code == 1
    for words in (
        "Warning: TLS certificate verification is disabled",
        "a.hcl, line 1: ui is ignored",
        "b.json, line 1: template.perm is not supported",
        "the type oci is not supported",
        "cannot read the CA file /none",
        'the template for one: line 1: the function "key"',
        'the template for two: line 1: "if" has no "end"',
    ):
        assert words in ended.err
