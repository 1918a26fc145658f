"""Runs every example of the database engine's page against real servers."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from support.manual.administrator import DISPLAY_NAME, administrator
from support.manual.values import PASSWORD
from support.processes.running import running_cluster
from support.servers.mysql import mysql_server
from support.servers.nosql import mongodb_server, valkey_server
from support.servers.postgres import postgres

PAGE = Path(__file__).resolve().parents[2] / "docs/secrets-engines/database.md"


@pytest.mark.exhaustive
@pytest.mark.slow
def test_database_page_examples_create_users_on_each_server(tmp_path: Path) -> None:
    with (
        postgres(tls=True) as postgresql,
        mysql_server("mysql") as mysql,
        mongodb_server() as mongodb,
        valkey_server() as valkey,
        running_cluster(1) as running,
        administrator(running) as token,
    ):
        postgresql.sql("CREATE DATABASE mydb")
        with postgresql.connect(database="mydb") as session:
            session.execute("CREATE TABLE things (name text)")
        for name, server in (("postgres", postgresql), ("mysql", mysql), ("mongodb", mongodb), ("valkey", valkey)):
            (tmp_path / f"{name}-ca.pem").write_text(server.certificates.read("ca.crt"))
        environment = os.environ | {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(tmp_path),
            "HOLDFAST_ADDR": running.cluster.nodes[0].api_address,
            "HOLDFAST_CACERT": str(running.cluster.ca_file),
            "HOLDFAST_TOKEN": token,
        }
        page = (
            PAGE.read_text()
            .replace("postgres.company.com:5432", f"127.0.0.1:{postgresql.port}")
            .replace("mysql.company.com:3306", f"127.0.0.1:{mysql.port}")
            .replace("mongodb.company.com:27017", f"127.0.0.1:{mongodb.port}")
            .replace("valkey.company.com port=6379", f"127.0.0.1 port={valkey.tls_port}")
            .replace("mongodb-admin", mongodb.add_user(PASSWORD))
            .replace("valkey-admin", valkey.add_user(PASSWORD))
            .replace("vault-admin", "page-admin")  # the test server's superuser has that name
        )
        assert "company.com" not in page
        output = ""
        for language, block in re.findall(r"```(\w+)\n(.*?)```", page, re.DOTALL):
            if language == "sh":
                shell = subprocess.run(
                    ["bash", "-e", "-c", block],
                    cwd=tmp_path, env=environment, input=PASSWORD, capture_output=True, text=True, timeout=120,
                    check=False,
                )  # fmt: skip
                assert shell.returncode == 0, f"{block}\n{shell.stderr}"
                output += shell.stdout
            elif block.startswith("-- as a PostgreSQL"):
                with postgresql.connect(database="mydb") as session:
                    session.execute(block.replace("'secure-password'", f"$text${PASSWORD}$text$").encode())
            elif block.startswith("-- as a MySQL"):
                mysql.sql(block.replace("secure-password", re.sub(r"['\\]", r"\\\g<0>", PASSWORD)))
            else:
                (tmp_path / block.split()[1]).write_text(block)
        [user] = postgresql.users()
        assert user in output
        assert f"v-{DISPLAY_NAME}-shop-" in output
        assert f"v-{DISPLAY_NAME}-orders-" in output
        assert f"V_{DISPLAY_NAME.upper()}_CACHE_" in output
        assert re.search(r"username +app_shop_\w{8}\n", output)
        assert not mysql.users()
