"""Managed certificates that release 0.5.0 wrote, one of which fills its record, through the upgrade to level 5."""

import contextlib
from datetime import UTC, datetime

import pytest
from support.inputs.managed_certificates import NAMES, foreign_bundle, names_in
from support.node.pki import parsed
from support.processes.running import eventually, running_cluster
from support.released import install

from holdfast.engines.pki.managed.model import PEM, PKCS12
from holdfast.proto.errors import InvalidArgument

pytestmark = pytest.mark.slow


def switch_to(running, release):
    (node,) = running.cluster.nodes
    install(node, release)
    running.kill_and_start()
    eventually(lambda: running.unseal(node) or True, "the node is unsealed")
    running.cluster.wait_serving()


def write(running, path, **data):
    with running.client() as client:
        return client.logical.write(path, data).data


def import_version(running, name, padding=1, **policy):
    """Return the new version's number, or 0 if the record has no room."""
    bundle = foreign_bundle(datetime.now(UTC), padding=padding)
    with contextlib.suppress(InvalidArgument):
        return write(running, f"pki/managed/import/{name}", bundle=bundle, content_type=PEM, **policy)["version"]
    return 0


def read_versions(running, counts):
    paths = [f"pki/managed/private/{name}/{number + 1}" for name, count in counts.items() for number in range(count)]
    with running.client() as client:
        found = [client.logical.read(path, {"without_key": True}).data for path in paths]
    return [[version[field] for field in ("id", "value", "content_type", "tags", "created_time")] for version in found]


@pytest.mark.parametrize("rolls_back", [False, pytest.param(True, marks=pytest.mark.exhaustive)])
def test_versions_survive_the_migration_and_a_full_record_accepts_more(rolls_back):
    with running_cluster(1, lambda cluster: install(cluster.nodes[0], "0.5.0")) as running:
        write(running, "sys/mounts/pki", type="pki")
        counts = {"web": import_version(running, "web", tags={"a": "b"})}
        for _ in range(2):
            counts["withheld"] = import_version(running, "withheld", exportable=False)
        for padding in (45_000, 5000, 1):
            while number := import_version(running, "full", padding):
                counts["full"] = number
        assert counts["full"] > 40
        before = read_versions(running, counts)

        switch_to(running, None)
        assert read_versions(running, counts) == before
        assert not import_version(running, "full", 45_000)
        write(running, "pki/managed/certificates/web", issuer="self")
        assert names_in(parsed(write(running, "pki/managed/certificates/web/2"))) == set(NAMES)
        if rolls_back:
            switch_to(running, "0.5.0")
            assert read_versions(running, counts) == before
            assert import_version(running, "web") == 3
            switch_to(running, None)

        eventually(lambda: write(running, "sys/feature-level", level=5), "the level is raised")
        switch_to(running, None)  # a new leader runs the task at once
        eventually(lambda: import_version(running, "full", 45_000), "the versions are moved", every_s=0.5)
        for name in ("web", "withheld"):
            write(running, f"pki/managed/policies/{name}", content_type=PKCS12, exportable=name == "withheld")
        assert read_versions(running, counts) == before
