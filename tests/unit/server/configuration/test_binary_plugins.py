"""The settings of binary plugins, and the versions in their catalog."""

import os
import random

import pytest
import yaml

from holdfast.core.plugin_host import catalog
from holdfast.proto.errors import InvalidArgument
from holdfast.server.config import ConfigError
from holdfast.server.config_file import convert, parse
from holdfast.server.configuration import binary_plugins
from holdfast.server.vault_config import translate

NODE = {
    "node_id": "n1",
    "data_dir": "data",
    "api": {"bind": "127.0.0.1:8200", "tls_disable": True},
    "cluster": {"bind": "127.0.0.1:8201"},
    "plugin_directory": "plugins",
}
ACCEPTED = {"plugin_allow_node_user": True}
VAULT = """
listener "tcp" { address = "127.0.0.1:8200", tls_disable = true }
storage "raft" { path = "data", node_id = "n1" }
api_addr = "http://127.0.0.1:8200"
cluster_addr = "https://127.0.0.1:8201"
plugin_directory = "plugins"
"""


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({}, "plugin_user: name a separate user"),
        ({**ACCEPTED, "plugin_user": "nobody"}, "exactly one"),
        ({"plugin_user": "no-such-user"}, "there is no user"),
        ({"plugin_user": "root"}, "of the node or of root"),
        ({"plugin_user": f"{os.geteuid()}:54321"}, "of the node or of root"),
        ({**ACCEPTED, "plugin_allowed_env": ["LD_PRELOAD"]}, "controls how a plug-in is loaded"),
        ({**ACCEPTED, "plugin_directory": "missing"}, "is not a folder"),
        ({**ACCEPTED, "plugin_directory": "public"}, "could write"),
        ({**ACCEPTED, "data_dir": "plugins/data"}, "contains data_dir"),
        ({**ACCEPTED, "snapshots": {"target": "plugins", "interval": "1h"}}, "contains snapshots.target"),
    ],
)
def test_unsafe_settings_are_rejected(tmp_path, settings, message):
    for name, mode in (("plugins", 0o755), ("public", 0o777)):
        (tmp_path / name).mkdir()
        (tmp_path / name).chmod(mode)
    with pytest.raises(ConfigError, match=message):
        binary_plugins.check(parse(yaml.safe_dump(NODE | settings), tmp_path / "node.yaml"))


def test_plugin_directory_of_vault_is_used_only_with_a_choice_of_user(tmp_path):
    file = tmp_path / "vault.hcl"
    file.write_text(VAULT)
    document, notes = convert(file)
    assert (document["plugin_directory"], document["plugin_user"]) == (str(tmp_path / "plugins"), "holdfast-plugin")
    assert "plugin_directory" not in translate(file, {file: VAULT}, {}).document
    assert "plugin_user" in "".join(notes)
    file.write_text(f'{VAULT}plugin_user = "plugins"')
    assert convert(file)[0].items() >= {"plugin_directory": str(tmp_path / "plugins"), "plugin_user": "plugins"}.items()


def test_versions_sort_by_semantic_precedence():
    ordered = ["", "v1.2.0-2", "v1.2.0-10", "v1.2.0-beta", "v1.2.0-beta.1", "v1.2.0", "v1.10.0"]
    assert sorted(random.Random(1).sample(ordered, len(ordered)), key=catalog.precedence) == ordered


def test_random_text_is_rejected_or_becomes_a_stable_version():
    generator, accepted = random.Random(1), set()
    for _ in range(5000):
        try:
            text = "".join(generator.choices("v019..-+a\n", k=generator.randrange(9)))
            accepted.add(catalog.canonical_version(text))
        except InvalidArgument:
            continue
    assert len(sorted(accepted, key=catalog.precedence)) > 100
    assert all(catalog.canonical_version(version) == version for version in accepted)
