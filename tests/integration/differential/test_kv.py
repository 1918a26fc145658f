"""KV versions 1 and 2, and the cubbyhole."""

from support.differential import Servers


def test_kv(servers: Servers) -> None:
    with servers.compare("kv") as api:
        api.post("sys/mounts/kv", type="kv")
        api.crud("kv/a", {"a": "b"}, {"c": 1})
        api.configure("kv/hint", a="b", ttl="30m")
        api.post("sys/mounts/kv/tune", default_lease_ttl="5m")
        api.configure("kv/tuned", a="b")
        api.list("kv/absent", error="")
        api.crud("cubbyhole/a", {"a": "b"}, {"c": 1})

        api.post("sys/mounts/versioned", type="kv-v2")
        api.wait_for("versioned/config")  # Vault upgrades a new mount in the background
        api.configure("versioned/config", max_versions=5)
        api.crud("versioned/metadata", {"max_versions": 3}, {"custom_metadata": {"a": "b"}})
        api.post("versioned/data/a", data={"a": {"b": 1}})
        api.reject("versioned/data/a", "check-and-set parameter did not match", data={}, options={"cas": 0})
        api.reject("versioned/data/a", "no data provided")
        api.configure("versioned/data/null", data=None)
        api.request("PATCH", "versioned/data/a", {"data": {"c": "d"}})
        api.request("PATCH", "versioned/data/absent", {"data": {"c": "d"}}, error="")
        api.request("PATCH", "versioned/metadata/a", {"custom_metadata": {"c": "d"}})
        for kind in ("data", "subkeys", "metadata"):
            api.get(f"versioned/{kind}/a")
        for action, error in (("delete", ""), ("undelete", None), ("destroy", "")):
            api.post(f"versioned/{action}/a", versions=[1])
            api.get("versioned/data/a?version=1", error=error)
            api.get("versioned/metadata/a")
        api.post("versioned/metadata/few", max_versions=2)
        for number in range(7):
            api.post("versioned/data/few", data={"a": number})
        api.delete("versioned/data/few")
        api.get("versioned/metadata/few")
        api.list("versioned/metadata/?exclude_deleted=true")
        api.get("versioned/a", error="Invalid path for a versioned K/V secrets engine")
        for path in ("kv/a", "cubbyhole/a", "versioned/data", "versioned/data/a", "versioned/destroy/a"):
            api.reject(f"{path}/", "cannot write to a path ending in '/'", data={"a": "b"})
        api.post("sys/mounts/kv/tune", trim_request_trailing_slashes=True)
        api.post("kv/trimmed/", a="b")
        api.get("kv/trimmed")
        api.post("versioned/config", cas_required=True)
        api.reject("versioned/data/a", "check-and-set parameter required for this call", data={"a": "b"})
