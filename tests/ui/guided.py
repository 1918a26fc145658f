"""Drives the guided tasks in one namespace, through a follower."""

import uuid
from collections.abc import Mapping
from typing import Any
from urllib.parse import urljoin

from playwright.sync_api import Locator, expect
from support.clients.browser import Api, Ui
from support.servers.postgres import Postgres

SPECIAL_TEXT = """@é 'a' "b" $(c) `d` ${e} $${f} %{g} %%{h} \\n, #;"""
"""Has a meaning in the shell, in the CLI's arguments and in HCL."""
SPECIAL_NAME = """a'b"; $(c) `d` \\é, --?#%"""
"""The same without braces, for policies, URLs and SQL."""
DATABASE_PASSWORD = """@ it's "$ecret" \\%41 """
CA_INPUTS = {"CA name": "Acme", "Domain": "acme.test"}

_READ_MOUNTS = 'path "sys/mounts" { capabilities = ["read"] }\npath "sys/auth" { capabilities = ["read"] }\n'
_SET_SESSION_NAMESPACE = """(namespace) => {
    const session = JSON.parse(sessionStorage.getItem("holdfast.session"));
    sessionStorage.setItem("holdfast.session", JSON.stringify({...session, namespace}));
}"""


class Guided:
    """namespace: a new one by default."""

    def __init__(self, ui: Ui, api: Api, namespace: str | None = None) -> None:
        self.ui, self.api = ui, api
        leader = ui.running.cluster.wait_serving()
        self.node = next(node for node in ui.running.cluster.nodes if node is not leader)
        self.namespace = f"guided-{uuid.uuid4().hex[:8]}" if namespace is None else namespace
        if self.namespace:
            api.write(f"sys/namespaces/{self.namespace}")

    def read(self, path: str, **headers: str) -> Any:
        return self.api.read(path, namespace=self.namespace, **headers)

    def write(self, path: str, body: Any = None, **headers: str) -> Any:
        return self.api.write(path, body, namespace=self.namespace, **headers)

    def status(self, path: str, body: Any = None, **headers: str) -> int:
        return self.api.send("POST" if body else "GET", path, body, namespace=self.namespace, **headers).status

    def authenticate(self, path: str, **body: Any) -> Any:
        return self.api.request("POST", f"auth/{path}", body, namespace=self.namespace)["auth"]

    def create_token(self, policy: str) -> str:
        return self.authenticate("token/create", policies=[policy])["client_token"]

    def add_users(self, *names: str, **settings: Any) -> None:
        self.write("sys/auth/userpass", {"type": "userpass"})
        for name in names:
            self.write(f"auth/userpass/users/{name}", {"password": f"{name}-password", **settings})

    def log_in(self, name: str) -> Any:
        return self.authenticate(f"userpass/login/{name}", password=f"{name}-password")

    def open(self, path: str, token: str | None = None) -> None:
        """token: one from this namespace, which the session then records as a login does. Defaults to root."""
        page = self.ui.open("/assets/icon.svg", token=token, node=self.node)  # runs no script
        if token:
            page.evaluate(_SET_SESSION_NAMESPACE, self.namespace)
        page.goto(urljoin(page.url, f"/ui{path}?namespace={self.namespace}"))

    def enter(self, inputs: Mapping[str, str]) -> None:
        for label, value in inputs.items():
            control = self.ui.page.get_by_label(label, exact=True)
            if control.evaluate("control => control.tagName") == "SELECT":
                control.select_option(value)
            else:
                control.fill(value)

    @property
    def statuses(self) -> Locator:
        return self.ui.page.get_by_role("list", name="Steps").locator(".badge")

    def submit(self, button: str, result: str) -> None:
        """Click a button and expect a text. An error message fails the test at once."""
        self.ui.click(button)
        page = self.ui.page
        outcome = page.get_by_text(result).or_(page.get_by_role("alert")).first.inner_text()
        assert result in outcome, outcome

    def preview(self, task: str, inputs: Mapping[str, str], token: str | None = None) -> None:
        self.open(f"/guided/{task}", token)
        self.enter(inputs)
        self.submit("Preview", "Select a step")

    def preview_with_least_privilege(self, task: str, inputs: Mapping[str, str], token: str | None = None) -> None:
        """Preview with a token whose policy `operator` gets exactly the rules that the page asks for."""
        self.write("sys/policies/acl/operator", {"policy": _READ_MOUNTS})
        self.preview(task, inputs, token or self.create_token("operator"))
        self.expect_blocked()
        self.write("sys/policies/acl/operator", {"policy": _READ_MOUNTS + self._shown_code()})
        self.ui.click("Change the inputs")
        self.submit("Preview", "Select a step")
        expect(self.ui.page.get_by_text("lacks capabilities")).to_have_count(0)

    def expect_blocked(self) -> None:
        expect(self.ui.page.get_by_role("button", name="Apply")).to_be_disabled()

    def code(self, view: str) -> str:
        self.ui.click(view)
        expect(self.ui.page.get_by_role("button", name=f"Copy {view} code")).to_be_visible()
        return self._shown_code()

    def apply(self) -> None:
        self.submit("Apply", "Run the check")

    def run_check(self, inputs: Mapping[str, str] | None = None, result: str = "The check passed.") -> None:
        self.enter(inputs or {})
        self.submit("Run the check", result)

    def _shown_code(self) -> str:
        return self.ui.page.locator(".code-block pre").first.text_content() or ""


def quote_identifier(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def prepare_postgres(server: Postgres) -> dict[str, str]:
    """Create the table `orders` and an administrator who is no superuser. Return the inputs of the database task."""
    name, password = quote_identifier(SPECIAL_NAME), DATABASE_PASSWORD.replace("'", "''")
    server.sql(f"CREATE ROLE owner LOGIN CREATEROLE PASSWORD '{password}'")
    server.sql(f"CREATE DATABASE {name} OWNER owner")
    with server.connect("owner", DATABASE_PASSWORD, SPECIAL_NAME) as session:
        session.execute(f"CREATE SCHEMA {name}; CREATE TABLE {name}.orders AS SELECT 7 AS id")
    return {
        "Connection name": "orders",
        "Host": "127.0.0.1",
        "Port": str(server.port),
        "Administrator": "owner",
        "Password": DATABASE_PASSWORD,
        "Database": SPECIAL_NAME,
        "Schema": SPECIAL_NAME,
        "CA certificate": server.certificates.read("ca.crt"),
    }
