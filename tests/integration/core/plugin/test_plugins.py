"""A Python engine that is loaded from the configuration, on a real cluster."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from support.processes.command import Holdfast
from support.processes.running import Running, configure, own_cluster

from holdfast.client import errors
from holdfast.client.local import LocalCluster

TESTS = str(Path(__file__).parents[3])
"""The location of the `support` package, which node processes need on their path."""

WITH_SUPPORT = {"PYTHONPATH": os.pathsep.join(part for part in (TESTS, os.environ.get("PYTHONPATH", "")) if part)}


def name_plugins(cluster: LocalCluster) -> None:
    for node in cluster.nodes:
        configure(node, plugins=["support.sample_plugins.other_engines:NotesEngine"])
        node.environment |= WITH_SUPPORT


running = own_cluster(1, name_plugins)


def test_an_engine_named_in_the_configuration_is_mounted_and_serves(running: Running) -> None:
    with running.client() as client:
        client.logical.write("sys/mounts/notes", {"type": "notes"})
        client.logical.write("notes/x", {"text": "remember"})
        assert client.logical.read("notes/x").data == {"text": "remember"}
        listed = (client.logical.read("sys/plugins/catalog/secret/notes").data or {})["origin"]
        assert listed == "support.sample_plugins.other_engines:NotesEngine"


def test_node_does_not_start_with_a_plugin_that_cannot_be_loaded(running: Running, tmp_path) -> None:
    config = yaml.safe_load(running.cluster.nodes[0].config_file.read_text())
    config["plugins"] = ["support.sample_plugins.other_engines:Nothing"]
    file = running.cluster.nodes[0].directory / "wrong.yaml"
    file.write_text(yaml.safe_dump(config))
    ran = subprocess.run(
        [sys.executable, "-m", "holdfast.server.main", "--config", str(file)],
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
        env=os.environ | WITH_SUPPORT,
    )
    assert ran.returncode == 1
    assert "plugins[0]: 'support.sample_plugins.other_engines:Nothing': the module has no 'Nothing'" in ran.stderr


def test_engine_error_names_field_without_echoing_value(running: Running) -> None:
    with running.client() as client, pytest.raises(errors.InvalidArgument) as refused:
        client.logical.write("notes/x", {"text": ["canary"]})
    assert refused.value.field == "text"
    assert "canary" not in str(refused.value)


def test_path_help_shows_engine_declarations(holdfast: Holdfast) -> None:
    shown = holdfast("path-help secret/data/x")
    assert "## PATCH" in shown
    assert "data (object, secret)" in shown
