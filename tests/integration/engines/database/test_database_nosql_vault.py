"""MongoDB and Valkey connections compared with Vault's, imported from Vault, and carried back to it."""

import base64
import contextlib
import json
import random
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.differential import Servers
from support.differential.session import Server
from support.processes.command import Holdfast
from support.processes.running import running_cluster
from support.servers.nosql import PASSWORD, Mongodb, Valkey, mongodb_server, valkey_server
from support.servers.vault_server import vault_command
from support.vault.rollbacks import SavedCluster, cut_over
from support.vault.vault_snapshots import Api, raft_vault

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.requires("vault"), pytest.mark.timeout(600)]

Database = Mongodb | Valkey
Case = tuple[dict[str, Any], dict[str, Any]]
"""The parameters of a connection and of a role."""

CASES = 60


@pytest.fixture(scope="module", params=[mongodb_server, valkey_server])
def database(request: pytest.FixtureRequest) -> Iterator[Database]:
    with request.param() as server:
        yield server


def generate_mongodb(server: Mongodb, rng: random.Random) -> Case:
    options = """
        replicaSet=test authMechanism=SCRAM-SHA-1 authMechanism=scram-sha-256 retryWrites=true w=majority appName=a%20b
        authMechanism=SCRAM-SHA-256 connect=direct maxPoolSize=5 readPreference=secondaryPreferred unknown=1
        ssl=true&tlsInsecure=true
    """.split()  # noqa: SIM905
    path = rng.choice(["/?", "/admin?", "/shop?authSource=admin&"]) + rng.choice("&;").join(rng.sample(options, 2))
    changes: list[dict[str, Any]] = [
        server.tls(),
        {"write_concern": '{"wmode": "majority", "wtimeout": 5000}'},
        {"write_concern": base64.b64encode(b'{"W": 1, "j": true}').decode()},
        {"socket_timeout": 10**10, "connect_timeout": "10000000000"},
        {"username_template": "{{.RoleName}}_{{random 20}}", "max_open_connections": 2},
        {"password": PASSWORD.replace("-", "%2D")},
        rng.choice([{"write_concern": "majority"}, {"socket_timeout": "5s"}, {"password": "wrong"}, {"tls_ca": "x"}]),
    ]
    grants = [{"role": "read"}, {"Role": "readWrite", "DB": "shop"}, {"role": "dbAdmin", "db": None, "other": 1}]
    roles = rng.choices([*grants, {"role": "absent"}, "read", {}], [9, 9, 9, 1, 1, 1], k=rng.choice([0, 1, 1, 2, 2, 3]))
    place = rng.choice([{}, {"db": "admin"}, {"db": "shop"}, {"DB": "other"}, {"db": ""}])
    role = {
        "creation_statements": vary({**place, "roles": roles}, rng),
        "revocation_statements": json.dumps(place) if place else [],
    }
    return {"connection_url": server.url + path} | rng.choice(changes) | rng.choice(changes), role


def generate_valkey(server: Valkey, rng: random.Random) -> Case:
    invalid = [{"host": ""}, {"port": 0}, {"port": "x"}, {"username": ""}, {"password": "wrong"}, {"tls": "maybe"}]
    changes = [
        {},
        {"port": str(server.port), "tls": "false"},
        {"ca_cert": "unused", "insecure_tls": False},
        server.tls() | {"tls": rng.choice([True, "true", 1])},
        server.tls("other-ca.crt") | {"insecure_tls": rng.choice([True, "1", False])},
        server.tls() | rng.choice([{"ca_cert": ""}, {"ca_cert": "x"}, {"ca_cert": "", "insecure_tls": True}]),
        rng.choice(invalid),
    ]
    rules = "~*,~{{name}}:*,%R~shop:*,&news,+@read,+@all,-@dangerous,+config|get,(+set ~a),>extra,off,+absent,~a +get"
    role = {"creation_statements": vary(rng.sample(rules.split(","), rng.randrange(4)), rng)}
    role["creation_statements"] = role["creation_statements"] or "[]"  # only Vault has default rules
    return rng.choice(changes), role | {"revocation_statements": rng.choice([[], "unused"])}


def vary(statement: Any, rng: random.Random) -> Any:
    text = json.dumps(statement, indent=rng.choice([None, 2]))
    others = [[], "null", text[:-1], base64.b64encode(text.encode()).decode(), ["+@read", "~*"]]
    return rng.choice([text, f" {text}\n", [text], [text, "unused"], rng.choice(others)])


def observe(server: Server, database: Database, name: str, case: Case) -> dict[str, Any]:
    """Run a case, and return what a client and the database can see."""
    seen: dict[str, Any] = {}

    def send(step: str, method: str, path: str, body: Any = None) -> Any:
        response = server.send(method, path, body)
        is_vault_rejection = response.status == 500 and server.url.startswith("http:")
        seen[step] = 400 if is_vault_rejection else response.status
        return (response.body or True) if response.status < 300 else None

    config = database.config | {"username": database.add_user()} | case[0]
    if not send("configure", "POST", f"nosql/config/{name}", config):
        return seen
    seen["connection"] = send("read", "GET", f"nosql/config/{name}")["data"]
    assert seen["connection"]["connection_details"].pop("username") == config["username"]
    send("write role", "POST", f"nosql/roles/{name}", {"db_name": name, **case[1]})
    if issued := send("issue", "GET", f"nosql/creds/{name}"):
        user = issued["data"]["username"]
        seen["username"] = re.sub(r"[A-Za-z0-9]{20}|\d{10}", "*", user), user.isupper()
        seen["privileges"] = database.privileges(user)
        for step in ("renew", "revoke"):
            send(step, "POST", f"sys/leases/{step}", {"lease_id": issued["lease_id"], "sync": True})
        assert database.privileges(user) is None
    static = {"db_name": name, "username": database.add_user(), "rotation_period": "1h", "rotation_statements": "x"}
    if send("static role", "POST", f"nosql/static-roles/{name}-s", static):
        password = send("static password", "GET", f"nosql/static-creds/{name}-s")["data"]["password"]
        assert database.logs_in(static["username"], password)
        send("rotate root", "POST", f"nosql/rotate-root/{name}")
        seen["old root password works"] = database.logs_in(config["username"], PASSWORD)
    return seen


def test_generated_connections_and_roles_match_vault(servers: Servers, database: Database) -> None:
    differences, issued = [], 0
    with servers.compare("nosql") as api:
        api.post("sys/mounts/nosql", type="database")
        for seed in range(CASES):
            rng = random.Random(seed)
            case = generate_mongodb(database, rng) if isinstance(database, Mongodb) else generate_valkey(database, rng)
            name = rng.choice(["app", "Web.App", "a-role_with-a-rather-long-name"]) + str(seed)
            ours, vault = (observe(server, database, name, case) for server in servers.all[:2])
            issued += "username" in vault
            if steps := [step for step in vault if ours.get(step) != vault[step]]:
                steps = steps[:1] if ours.keys() != vault.keys() else steps
                differences += [f"{seed} {step}: {ours.get(step)}, in Vault {vault[step]}" for step in steps]
    assert not differences, "\n".join(differences)
    assert issued > CASES / 3


def test_import_and_rollback(database: Database, tmp_path: Path) -> None:
    def configure(api: Api, name: str, **changes: str) -> None:
        config = database.config | database.tls() | {"username": database.add_user()}
        api.write(f"database/config/{name}", **config | changes)
        api.write(f"database/rotate-root/{name}")
        api.write(f"database/roles/{name}", db_name=name, creation_statements=database.creation)
        api.write(f"database/static-roles/{name}-s", db_name=name, username=database.add_user(), rotation_period="24h")

    def use(api: Api, name: str) -> Any:
        dynamic, static = api.read(f"database/creds/{name}"), api.read(f"database/static-creds/{name}-s")
        assert database.logs_in(dynamic["username"], dynamic["password"])
        assert database.logs_in(static["username"], static["password"])
        return static["password"], api.read(f"database/config/{name}")["connection_details"]

    extra = {"write_concern": '{"w": 1}'} if isinstance(database, Mongodb) else {"insecure_tls": "false"}
    with raft_vault() as vault:
        vault.write("sys/mounts/database", type="database")
        configure(vault, "old", **extra)
        before, lease = use(vault, "old"), vault.call("GET", "database/creds/old")
        with running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
            cut_over(vault, running, tmp_path / "vault.snap")
            assert use(cluster, "old") == before
            for step in ("renew", "revoke"):
                cluster.write(f"sys/leases/{step}", lease_id=lease["lease_id"], sync=True)
            assert database.privileges(lease["data"]["username"]) is None
            cluster.write("database/rotate-root/old")
            cluster.write("database/rotate-role/old-s")
            configure(cluster, "new", plugin_name=database.config["plugin_name"].replace("redis", "valkey"), **extra)
            final = {name: use(cluster, name) for name in ("old", "new")}
            Holdfast(running)("migrate deactivate -yes")
            saved = SavedCluster.of(running, tmp_path / "final.hfsnap")
        vault.start(vault_command())
        report = saved.run(vault)
        assert not report.is_incomplete, report.findings
        assert {name: use(vault, name) for name in final} == final
