"""What a stored object can need from a node. Members send these values to each other, so they contain no secret."""

import msgspec

from holdfast.core.plugin_host.catalog import Entry


class Library(msgspec.Struct, frozen=True, tag="library"):
    """A Python module that an extra of holdfast-secrets installs."""

    module: str
    extra: str


class HsmKey(msgspec.Struct, frozen=True, tag="hsm_key"):
    """One version of a key in the node's HSM."""

    label: str
    object_id: bytes


class ManagedHsmKey(msgspec.Struct, frozen=True, tag="managed_hsm_key"):
    """A managed key in the node's HSM."""

    label: str
    object_id: bytes
    public: bytes


class PythonPlugin(msgspec.Struct, frozen=True, tag="python_plugin"):
    """A plugin that the node loads from its configuration."""

    kind: str
    name: str


class PluginFile(msgspec.Struct, frozen=True, tag="plugin_file"):
    """The program of a binary plugin."""

    entry: Entry
    """Without the values of its arguments and variables."""


Need = Library | HsmKey | ManagedHsmKey | PythonPlugin | PluginFile

BOTOCORE = Library("botocore", "aws")
LDAP3 = Library("ldap3", "ldap")
PSYCOPG = Library("psycopg", "databases")
PYMYSQL = Library("pymysql", "databases")
