"""Conformance samples for the Kubernetes engine, with an in-memory fake cluster."""

from holdfast.core.plugin.conformance import Conformance, Sample
from holdfast.core.plugin.side_effects import Deadline
from holdfast.engines.kubernetes import KubernetesEngine
from holdfast.engines.kubernetes.client import Account, Config, KubernetesClient, Token
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound


class FakeCluster(KubernetesClient):
    def __init__(self) -> None:
        self.accounts: set[str] = set()

    def check(self, config: Config, until: Deadline) -> None:
        """Always succeed."""

    def token(
        self, config: Config, account: Account, audiences: tuple[str, ...], ttl_s: int, selector: str, until: Deadline
    ) -> Token:
        self.accounts |= {account.name} if account.role else set()
        return Token(f"token of {account.name}", ttl_s)

    def remove(self, config: Config, account: Account, until: Deadline) -> bool:
        found = account.name in self.accounts
        self.accounts.discard(account.name)
        return found


FAKE = FakeCluster()

RULES = '{"rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}]}'
IN_YAML = "rules:\n- apiGroups: ['']\n  resources: [pods]\n  verbs: [list]\n"

_CONFIG = {"kubernetes_host": "https://10.0.0.1:6443", "service_account_jwt": "s3cr3t.of.engine"}
_THERE = {"allowed_kubernetes_namespaces": "default", "service_account_name": "reader", "token_max_ttl": "1h"}
_MADE = {"allowed_kubernetes_namespaces": "*", "generated_role_rules": RULES, "kubernetes_role_type": "clusterrole"}

KUBERNETES_TOKENS = Conformance(
    lambda: KubernetesEngine(FAKE),
    [
        Sample("read", "config", rejected=NotFound),
        Sample("read", "check", rejected=FailedPrecondition),
        Sample("update", "config", {**_CONFIG, "kubernetes_host": "10.0.0.1"}, rejected=InvalidArgument),
        Sample("update", "config", _CONFIG),
        Sample("read", "config", answers={"kubernetes_host": "https://10.0.0.1:6443", "disable_local_ca_jwt": False}),
        Sample("read", "check"),
        Sample("list", "roles", rejected=NotFound),
        Sample("read", "roles/there", rejected=NotFound),
        Sample("update", "roles/there", {"service_account_name": "reader"}, rejected=InvalidArgument),
        Sample("update", "roles/there", {**_THERE, "kubernetes_role_name": "view"}, rejected=InvalidArgument),
        Sample("update", "roles/made", {**_MADE, "generated_role_rules": "rules: [pods]"}, rejected=InvalidArgument),
        Sample("update", "roles/made", {**_MADE, "kubernetes_role_type": "Pod"}, rejected=InvalidArgument),
        Sample("update", "roles/there", _THERE),
        Sample("update", "roles/made", {**_MADE, "extra_labels": {"team": "web"}}),
        Sample("update", "roles/yaml", {**_MADE, "generated_role_rules": IN_YAML}),
        Sample(
            "update", "roles/selected",
            {"allowed_kubernetes_namespace_selector": "matchLabels: {tier: web}", "kubernetes_role_name": "view"},
        ),
        Sample("read", "roles/made", answers={"name": "made", "kubernetes_role_type": "ClusterRole"}),
        Sample("list", "roles", answers={"keys": ["made", "selected", "there", "yaml"]}),
        Sample("update", "creds/there", {"ttl": "1m"}, rejected=InvalidArgument),
        Sample("update", "creds/there", {"kubernetes_namespace": "team"}, rejected=InvalidArgument),
        Sample("update", "creds/there", {"ttl": "2h"}, answers={"service_account_namespace": "default"}),
        Sample("update", "creds/made", rejected=InvalidArgument),
        Sample("update", "creds/made", {"kubernetes_namespace": "team", "cluster_role_binding": True}),
        Sample("update", "creds/selected", {"kubernetes_namespace": "team"}),
        Sample("update", "creds/none", rejected=InvalidArgument),
        Sample("delete", "roles/yaml"),
        Sample("delete", "config"),
        Sample("update", "config", _CONFIG),
    ],
    outside=lambda: set(FAKE.accounts),
)  # fmt: skip
