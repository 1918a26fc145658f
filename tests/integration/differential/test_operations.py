"""sys/: the status of a node, key shares and autopilot, on servers that are deployed alike."""

import base64
from collections.abc import Sequence

import pysequoia
import pytest
from hvac.api import system_backend
from support.differential import Servers, Session
from support.differential.hvac_calls import hvac_calls
from support.differential.raft_servers import start_raft_servers
from support.processes.running import eventually

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


@pytest.mark.slow
def test_operations() -> None:
    with start_raft_servers() as (servers, keys):
        compare_operations(servers, keys)
        # Last, because Vault then serves no requests for ten seconds.
        assert [server.send("POST", "sys/step-down").status for server in servers.all] == [204] * 3


def compare_operations(servers: Servers, keys: Sequence[Sequence[str]]) -> None:
    with servers.compare("operations") as api:
        shares = [api.placeholder([own[index] for own in keys]) for index in range(2)]
        for path in ("health", "seal-status", "seal-backend-status", "leader", "init", "key-status"):
            api.get(f"sys/{path}")
        api.get("sys/health?standbyok=true&drsecondaryok=true&unknown=1")
        api.get("sys/storage/raft/autopilot/configuration")
        api.configure("sys/storage/raft/autopilot/configuration", min_quorum=3, last_contact_threshold="90s")
        compare_null_autopilot_settings(api)
        compare_rotation_settings(api)
        compare_client_counting(api)
        compare_operator_calls(api)
        compare_root_generation(api, shares)
        compare_rekey_backup(api, shares)


def compare_null_autopilot_settings(api: Session) -> None:
    path = "sys/storage/raft/autopilot/configuration"
    settings = {
        "cleanup_dead_servers": True,
        "min_quorum": 3,
        "max_trailing_logs": 500,
        "last_contact_threshold": "90s",
        "dead_server_last_contact_threshold": "2h",
        "server_stabilization_time": "20s",
    }
    api.post(path, **settings)
    for name in settings:
        if name != "min_quorum":
            api.configure(path, **{name: None})
    api.post(path, min_quorum=None)  # only Holdfast rejects it
    api.configure(path, min_quorum=3)


def compare_rotation_settings(api: Session) -> None:
    for enabled, interval in ((True, "72h"), (False, "48h")):
        read = api.configure("sys/rotate/config", enabled=enabled, interval=interval)
        assert read.values("data.enabled") == [enabled] * 3
    assert api.configure("sys/rotate/config", enabled=True).values("data.enabled") == [True, False, False]


def compare_client_counting(api: Session) -> None:
    config, activity = "sys/internal/counters/config", "sys/internal/counters/activity"

    def compare_reports() -> None:
        api.get(config)
        api.get(f"{activity}/monthly")
        api.get(f"{activity}?start_time=2020-01-05T00:00:00Z")
        api.get(f"{activity}/export?start_time=2020-01-05T00:00:00Z&end_time=2020-03-05T00:00:00Z")

    compare_reports()
    api.get(activity)
    api.get(f"{activity}?start_time=2020-02-05T00:00:00Z&end_time=2020-01-05T00:00:00Z", error="later than end_time")
    for change in ({"enabled": "disable"}, {"retention_months": 61}, {"default_report_months": 3}):
        api.configure(config, **change)
    api.reject(config, "enabled must be one of", enabled="yes")
    api.reject(config, "retention_months must be", retention_months=-1)
    api.reject(config, "cannot be 0 while enabled", enabled="enable", retention_months=0)
    api.configure(config, enabled="enable")
    compare_reports()

    api.post("sys/auth/people", type="userpass")
    tokens = {}
    for name, type_ in (("idle", "service"), ("denied", "service"), ("active", "service"), ("batch", "batch")):
        api.post(f"auth/people/users/{name}", password="long-password", token_type=type_)
        tokens[name] = api.post(f"auth/people/login/{name}", password="long-password")["auth.client_token"]
    api.get("sys/mounts", token=tokens["denied"], error="permission denied")
    created = [api.post("auth/token/create", policies=[policy])["auth.client_token"] for policy in "aab"]
    for token in (tokens["active"], tokens["batch"], *created):
        api.get("auth/token/lookup-self", token=token)
    holdfast = api.servers[0]
    eventually(lambda: holdfast.send("GET", f"{activity}/monthly").body["data"]["clients"] >= 4, "clients are stored")
    compare_reports()
    for enabled in ("disable", "enable", "default"):
        api.post(config, enabled=enabled)
        compare_reports()


def compare_root_generation(api: Session, shares: Sequence[str]) -> None:
    api.get("sys/generate-root", error="")
    attempt = api.post("sys/generate-root/attempt")
    for share in shares:
        done = api.post("sys/generate-root/update", key=share, nonce=attempt["nonce"])
    body = {"encoded_token": done["encoded_token"], "otp": attempt["otp"]}
    token = api.request("POST", "sys/decode-token", body, token="")["data.token"]
    api.get("sys/key-status", token=token)


def compare_rekey_backup(api: Session, shares: Sequence[str]) -> None:
    certificate = pysequoia.Cert.generate("Holder <holder@example.test>")
    key = base64.b64encode(bytes(certificate)).decode()
    api.reject("sys/rekey/init", "without providing PGP keys", secret_shares=1, secret_threshold=1, backup=True)
    nonce = api.post("sys/rekey/init", secret_shares=1, secret_threshold=1, pgp_keys=[key], backup=True)["nonce"]
    for share in shares:
        done = api.post("sys/rekey/update", key=share, nonce=nonce)
    backup = api.get("sys/rekey/backup").values(f"data.keys_base64.{certificate.fingerprint}")
    assert backup == done.values("keys_base64")
    for path in ("sys/rekey/backup", "sys/rekey/recovery-key-backup"):
        api.delete(path)
        api.get(path, error="no backed-up keys found")


def compare_operator_calls(api: Session) -> None:
    with hvac_calls(api, system_backend.Health) as call:
        call("read_health_status")
    with hvac_calls(api, system_backend.Init) as call:
        for method in ("read_init_status", "is_initialized"):
            call(method)
        call("initialize", 1, 1, error="already initialized")
    with hvac_calls(api, system_backend.Leader, omitted=["step_down"]) as call:  # the test ends with it
        call("read_leader_status")
    with hvac_calls(api, system_backend.Seal, omitted=["seal"]) as call:
        for method in ("is_sealed", "read_seal_status"):
            call(method)
        call("submit_unseal_key", error="")
        call("submit_unseal_keys", [""], error="")
    with hvac_calls(api, system_backend.Key) as call:
        for method in ("get_encryption_key_status", "rotate_encryption_key", "read_root_generation_progress"):
            call(method)
        for method in ("cancel_root_generation", "read_rekey_progress"):
            call(method)
        attempt = call("start_root_token_generation")  # cancelling a new one takes its nonce, which hvac does not send
        api.request("DELETE", "sys/generate-root/attempt", {"nonce": attempt["nonce"]})
        for method in ("generate_root", "rekey_verify"):
            call(method, "AAAA", "nonce", error="")
        call("rekey", "AAAA", error="")
        call("rekey_multi", ["AAAA"], error="")
        call("rekey_verify_multi", ["AAAA"], "nonce", error="")
        for method in ("read_rekey_verify_progress", "read_backup_keys", "cancel_rekey_verify"):
            call(method, error="")
        nonce = call("start_rekey")["nonce"]
        call("cancel_rekey", error="")  # Vault 1.21 wants the nonce of a new attempt, which hvac does not send
        api.request("DELETE", "sys/rekey/init", {"nonce": nonce})
