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


@pytest.mark.parametrize("settings", [None, ProxySettings(url=URL, no_proxy=("corp.example",))])
def test_a_node_runs_with_the_configured_proxy_only(settings: ProxySettings | None, tmp_path: Path) -> None:
    with (
        mock.patch.dict(os.environ, HTTPS_PROXY="http://127.0.0.1:1", https_proxy="http://127.0.0.1:1"),
        mock.patch.object(main, "_load", return_value=mock.Mock(outbound_proxy=settings, vault_mode=False)),
        mock.patch.object(main, "_prepare_process"),
        mock.patch.object(main, "_log_config"),
        mock.patch("msgspec.structs.replace", lambda config, **_: config),
        mock.patch("holdfast.server.telemetry.logging.configure"),
        mock.patch("holdfast.server.memory.lock_memory"),
        mock.patch("holdfast.server.lifecycle.run", mock.Mock()),
        mock.patch("holdfast.server.event_loop.run_loop", return_value=0),
    ):
        assert CliRunner().invoke(main.cli, ["--config", str(tmp_path / "node.yaml")]).exit_code == 0
        assert node_proxy() == (settings and Proxy(URL, ("corp.example",)))
        assert (os.environ.get("https_proxy"), os.environ.get("HTTPS_PROXY")) == (settings and URL, None)
