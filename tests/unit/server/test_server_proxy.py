"""`holdfastd` takes its outbound proxy from node.yaml, and from the environment only with `vault_mode`."""

import os
from pathlib import Path
from unittest import mock

import pytest
from click.testing import CliRunner

from holdfast.common.proxy import Proxy, node_proxy
from holdfast.server import main
from holdfast.server.config import ProxySettings

URL = "http://127.0.0.1:3128"
INHERITED = "http://127.0.0.1:1"


@pytest.mark.parametrize(
    ("settings", "has_vault_mode", "variable", "expected"),
    [
        (None, False, INHERITED, None),
        (None, True, INHERITED, Proxy(INHERITED, (), "")),
        (None, True, "socks5://127.0.0.1:1", None),
        (ProxySettings(url=URL, no_proxy=("corp.example",)), True, INHERITED, Proxy(URL, ("corp.example",))),
    ],
)
@pytest.mark.parametrize("command", [[], ["server"]])
def test_configuration_selects_the_proxy(
    command: list[str],
    settings: ProxySettings | None,
    has_vault_mode: bool,
    variable: str,
    expected: Proxy | None,
    tmp_path: Path,
) -> None:
    config = mock.Mock(
        outbound_proxy=settings, vault_mode=has_vault_mode, data_dir=str(tmp_path), cloud_identity_namespaces=()
    )
    with (
        mock.patch.dict(os.environ, {"HTTPS_PROXY": variable}, clear=True),
        mock.patch.object(main, "_load", return_value=config),
        mock.patch("holdfast.common.network.libraries.route_urllib3"),
        mock.patch("holdfast.common.network.resolver.Resolver.persist_in"),
        mock.patch.object(main, "_prepare_process"),
        mock.patch.object(main, "_log_config"),
        mock.patch("msgspec.structs.replace", lambda config, **_: config),
        mock.patch("holdfast.server.telemetry.logging.configure"),
        mock.patch("holdfast.server.process.memory.lock_memory"),
        mock.patch("holdfast.server.lifecycle.run", mock.Mock()),
        mock.patch("holdfast.server.process.event_loop.run_process", return_value=0),
    ):
        assert CliRunner().invoke(main.cli, [*command, "--config", str(tmp_path / "node.yaml")]).exit_code == 0
        assert node_proxy() == expected
        assert (os.environ.get("https_proxy"), os.environ.get("HTTPS_PROXY")) == (expected and expected.url, None)
