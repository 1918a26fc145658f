"""The routes below `sys/` that decide who gets what."""

from dataclasses import replace

from support.differential.comparison import Response
from support.empty_values.areas.common import Surroundings, at, generate_pgp_key, reading_back, stored
from support.empty_values.scenarios import NETWORK, Area, Effects, Scenario, Step, delete, mount, read, survives, write

_POLICY = 'path "kv/app" { capabilities = ["read"] }'
_SECRETS = (mount("kv"), write("kv/app", a="1"), write("kv/admin", a="1"))


def policies(_: Surroundings) -> Area:
    token = Step("auth/token/create", {"policies": ["app"]}, saves={"token": "auth.client_token"}).fixed()
    probes = (read("kv/app", token="$token").fixed(), read("kv/admin", token="$token").denied("another path").fixed())
    writes = [write(f"sys/{folder}/app", policy=_POLICY) for folder in ("policies/acl", "policy")]
    questions = (
        write("sys/policy-validate", policy=_POLICY),
        write("sys/why-denied", path="kv/admin", operation="read", policies=["app"]),
        write("sys/access-analysis/path", path="kv/app"),
        write("sys/access-analysis/folder", path="kv/app"),
        write("sys/access-analysis/policy", name="app"),
        write("sys/access-analysis/token", token="$token"),
    )
    return Area(
        _SECRETS,
        (
            *(Scenario((step, token), probes) for step in writes),
            Scenario((writes[0].fixed(), token), questions, in_vault=False),
        ),
    )


def restrictions(_: Surroundings) -> Area:
    """Network rules, quotas and mounts."""
    rule = write("sys/network-rules/rule/office$n", path="kv/", cidrs=NETWORK, mode="enforced", force=True)
    inside = read("kv/app").fixed()
    promote = write(f"{rule.path}/promote", force=True)
    unpromoted = write(rule.path, path="kv/", cidrs=NETWORK).fixed()
    other_mount = (mount("kv$n"), write("sys/remount", **{"from": "kv$n", "to": "moved$n"}))
    return Area(
        _SECRETS,
        (
            Scenario((rule,), (inside, inside.from_outside()), in_vault=False),
            Scenario((unpromoted, promote), (inside, inside.from_outside()), in_vault=False),
            stored(write("sys/quotas/lease-count/app$n", path="kv/", max_leases=5)),
            Scenario(
                (other_mount[0], replace(other_mount[1], undo=(delete("sys/mounts/moved$n"),))),
                (survives(inside),),
                in_vault=False,
            ),
        ),
    )


def namespaces(_: Surroundings) -> Area:
    """An empty name must not lock or unlock another namespace."""
    parent = write("sys/namespaces/team")
    namespace = write("sys/namespaces/app$n", custom_metadata={"owner": "ada"})
    lock = Step("sys/namespaces/api-lock/lock/app$n", saves={"key": "data.unlock_key"})
    lock = replace(lock, undo=(write("sys/namespaces/api-lock/unlock/app$n"),))
    unlock = Step("sys/namespaces/api-lock/unlock/app$n", {"unlock_key": "guessed"}, token="$token").denied("a guess")
    policy = write("sys/policies/acl/locks", policy='path "sys/namespaces/*" { capabilities = ["update"] }')
    token = Step("auth/token/create", {"policies": ["locks"]}, saves={"token": "auth.client_token"})
    other = survives(read("team/sys/mounts"))
    return Area(
        (parent, policy, token),
        (
            Scenario((namespace, replace(namespace, method="PATCH")), (other,), in_vault=False),
            Scenario((namespace.fixed(), lock), (other, unlock), in_vault=False),
        ),
    )


def notifications(_: Surroundings) -> Area:
    hosts = ["127.0.0.1:1"]
    config = write(
        "sys/notifications/config", allowed_hosts=hosts, allowed_networks=["127.0.0.0/8"], proxied_hosts=hosts
    )
    filters = {"paths": ["kv/app"], "types": ["kv-v2/data-write"]}
    subscription = Step(
        "sys/notifications/subscriptions/app$n",
        {"url": "https://127.0.0.1:1/", "authorization": "Bearer a", "paused": True, **filters},
        never_cleared=tuple(filters),
    )
    elsewhere = at(subscription, "sys/notifications/subscriptions/other$n").denied(
        "elsewhere", url="https://127.0.0.1:2/"
    )
    return Area(
        (config,),
        (
            Scenario((subscription,), (reading_back(subscription.path, list(filters)),), in_vault=False),
            Scenario((subscription.fixed(), write(f"{subscription.path}/rotate", overlap="1h")), in_vault=False),
            Scenario((replace(config, undo=(config,)),), (elsewhere.fixed(),), in_vault=False),
        ),
    )


def replication_filter(_: Surroundings) -> Area:
    primary = "sys/replication/performance/primary"
    enable = Step(f"{primary}/enable", undo=(write(f"{primary}/disable"),))
    excluded = Step(f"{primary}/paths-filter/rome", {"mode": "deny", "paths": ["kv/"]}, never_cleared=("mode", "paths"))

    def find_replicated(response: Response) -> Effects:
        data = response.body["data"]
        return {"replicates the mount": ("kv/" in data["paths"]) == (data["mode"] == "allow")}

    probe = survives(read(excluded.path, inspect=find_replicated))
    return Area(
        (*_SECRETS, enable, write(f"{primary}/secondary-token", id="rome")),
        (Scenario((excluded,), (probe,), in_vault=False),),
    )


def audit(surroundings: Surroundings) -> Area:
    """A device must not begin to log secrets in the clear."""
    options = {"file_path": str(surroundings.new_folder() / "audit-$n.log"), "log_raw": "false"}
    device = write("sys/audit/file$n", type="file", options=options)
    probe = read(
        "sys/audit",
        inspect=lambda response: {
            "logs secrets": any(one["options"].get("log_raw") == "true" for one in response.body["data"].values())
        },
    ).fixed()
    questions = (write("sys/audit-hash/file$n", input="text"), write("sys/audit-search", limit=1))
    return Area((), (Scenario((device,), (probe,)), Scenario((device.fixed(),), questions, in_vault=False)))


def wrapping(_: Surroundings) -> Area:
    wrap = Step(
        "sys/wrapping/wrap", {"a": "1"}, headers={"X-Vault-Wrap-TTL": "300"}, saves={"wrapped": "wrap_info.token"}
    )
    guesses = [
        write(f"sys/wrapping/{route}", token="guessed").denied("a guess") for route in ("lookup", "rewrap", "unwrap")
    ]
    return Area((), (Scenario((wrap.fixed(),), tuple(guesses)),))


def key_ceremonies(_: Surroundings) -> Area:
    """New unseal keys and root tokens must be encrypted if the request has named recipients."""
    recipient = generate_pgp_key()

    def start(path: str, status_field: str, **body: object) -> Scenario:
        cancel = Step(path, {"nonce": "$nonce"}, method="DELETE")
        step = Step(path, body, saves={"nonce": "nonce"}, undo=(cancel,))
        probe = read(path, inspect=lambda response: {"is not encrypted": not response.body.get(status_field)})
        return Scenario((step,), (probe.fixed(),))

    shares = {"secret_shares": 1, "secret_threshold": 1}
    return Area(
        (),
        (
            start("sys/rekey/init", "pgp_fingerprints", pgp_keys=[recipient], **shares),
            start("sys/generate-root/attempt", "pgp_fingerprint", pgp_key=recipient),
        ),
    )


AREAS = (policies, restrictions, namespaces, notifications, replication_filter, audit, wrapping, key_ceremonies)
