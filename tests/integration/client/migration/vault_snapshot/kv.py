"""KV version 1 and 2: every version with its times and state, and the settings of mounts and secrets."""

from contextlib import ExitStack
from datetime import datetime
from typing import Any

import pytest
from support.processes.running import eventually
from support.vault.vault_snapshots import Api, RaftVault

ODD_DATA = {"price": 3.5, "big": 2**53 - 1, "ä<&>": ["x", None, True], "nested": {"empty": {}}}
V1_PATHS = ("plain", "import-snapshot", "a b/ü%/c", "folder", "folder/below")
V2_PATHS = ("history", "odd/ü %/data", "no-versions", "lowered", "expiring", "large", "all-destroyed")


def fill(vault: RaftVault, stack: ExitStack) -> None:
    vault.write("sys/mounts/kv1", type="kv", description="since 2016", config={"default_lease_ttl": "5m"})
    for path in V1_PATHS:
        vault.write(f"kv1/{path.replace('%', '%25')}", path=path, **ODD_DATA)
    vault.write("sys/mounts/kv-converted", type="kv", options={"type": "kv-v2"})
    vault.write("kv-converted/old", value="from version 1")
    vault.write("sys/mounts/kv-converted/tune", options={"version": "2"})
    for mount in ("kv2", "kv-empty"):
        vault.write(f"sys/mounts/{mount}", type="kv", options={"version": "2"})
    for mount in ("kv2", "kv-empty", "kv-converted"):
        eventually(lambda mount=mount: vault.request("GET", f"{mount}/config").ok, "the mount is versioned")
    vault.write("kv-converted/config", max_versions=5000, cas_required=True, delete_version_after="1000h")

    vault.write("kv2/metadata/history", max_versions=4, custom_metadata={"owner": "wéb"})
    for number in range(1, 8):
        vault.write("kv2/data/history", data={"number": number})
    vault.write("kv2/delete/history", versions=[5])
    vault.write("kv2/destroy/history", versions=[6])
    vault.write("sys/rotate")  # later records have another key
    vault.write("kv2/data/odd/ü %25/data", data=ODD_DATA)
    vault.write("kv2/metadata/no-versions", cas_required=True)
    for number in range(5):
        vault.write("kv2/data/lowered", data={"number": number})
    vault.write("kv2/metadata/lowered", max_versions=2)  # which applies from the next write
    vault.write("kv2/metadata/expiring", delete_version_after="720h")
    vault.write("kv2/data/expiring", data={"a": "b"})
    for letter in "abc":
        vault.write("kv2/data/large", data={"text": letter * 400_000})  # together more than one request can hold
    vault.write("kv2/data/all-destroyed", data={"a": "b"})
    vault.write("kv2/destroy/all-destroyed", versions=[1])
    vault.write("kv2/data/removed", data={"a": "b"})
    vault.call("DELETE", "kv2/metadata/removed")


def _read_metadata(api: Api, path: str) -> dict[str, Any]:
    """Return the fields that both servers have, with times at Holdfast's precision."""
    metadata = api.read(f"kv2/metadata/{path}")

    def parse(text: str) -> datetime | None:
        return datetime.fromisoformat(text) if text else None

    names = ("current_version", "oldest_version", "max_versions", "cas_required", "delete_version_after")
    return {
        **{name: metadata[name] for name in (*names, "custom_metadata", "last_updated_by")},
        "times": [parse(metadata["created_time"]), parse(metadata["updated_time"])],
        "actors": {
            number: (version["created_by"], version["deleted_by"]) for number, version in metadata["versions"].items()
        },
        "versions": {
            number: (parse(version["created_time"]), parse(version["deletion_time"]), version["destroyed"])
            for number, version in metadata["versions"].items()
        },
    }


class TestKv:
    def test_no_kv_mount_has_a_finding(self, imported: Any) -> None:
        assert imported.findings("kv") == []

    @pytest.mark.parametrize("path", V1_PATHS)
    def test_an_unversioned_secret_has_its_data_and_refresh_interval(self, cluster: Api, path: str) -> None:
        response = cluster.call("GET", f"kv1/{path.replace('%', '%25')}")
        assert (response["data"], response["lease_duration"]) == ({"path": path, **ODD_DATA}, 300)

    @pytest.mark.parametrize("path", V2_PATHS)
    def test_metadata_and_versions_match_vault(self, cluster: Api, vault: Api, path: str) -> None:
        path = path.replace("%", "%25")
        metadata = _read_metadata(vault, path)
        assert _read_metadata(cluster, path) == metadata
        for number in metadata["versions"]:
            ours, theirs = (api.request("GET", f"kv2/data/{path}?version={number}") for api in (cluster, vault))
            assert ours.status_code == theirs.status_code
            assert ours.json()["data"]["data"] == theirs.json()["data"]["data"]

    @pytest.mark.parametrize("folder", ["kv1/", "kv1/folder/", "kv2/metadata/"])
    def test_lists_match_vault(self, cluster: Api, vault: Api, folder: str) -> None:
        assert cluster.list(folder) == vault.list(folder)

    def test_a_soft_deleted_version_can_be_undeleted_and_a_destroyed_version_cannot(self, cluster: Api) -> None:
        cluster.write("kv2/undelete/history", versions=[5, 6])
        assert cluster.read("kv2/data/history?version=5")["data"] == {"number": 5}
        assert cluster.request("GET", "kv2/data/history?version=6").status_code == 404
        cluster.write("kv2/delete/history", versions=[5])

    def test_a_converted_mount_keeps_its_secrets_and_configuration(self, cluster: Api) -> None:
        assert cluster.read("kv-converted/data/old")["data"] == {"value": "from version 1"}
        config = cluster.read("kv-converted/config")
        assert (config["max_versions"], config["cas_required"], config["delete_version_after"]) == (
            5000,
            True,
            "1000h0m0s",
        )

    def test_mount_root_is_not_a_secret_path(self, cluster: Api) -> None:
        assert [cluster.request(method, "kv1/", {"a": "b"}).status_code for method in ("GET", "POST")] == [404, 400]


@pytest.mark.usefixtures("activated")
class TestKvAfterActivation:
    def test_the_next_write_continues_the_history_and_applies_max_versions(self, cluster: Api) -> None:
        assert cluster.write("kv2/data/lowered", data={"a": "b"}, options={"cas": 5})["data"]["version"] == 6
        assert list(cluster.read("kv2/metadata/lowered")["versions"]) == ["5", "6"]

    def test_the_import_path_is_closed(self, cluster: Api) -> None:
        response = cluster.request("POST", "kv2/import-snapshot", {"secrets": [{"path": "late"}]})
        assert "closed permanently" in response.text
