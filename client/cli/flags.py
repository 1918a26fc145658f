"""The global flags, and the flags that many commands share."""

from typing import Any

import click

from holdfast.client.cli.app import App
from holdfast.client.cli.completion import completers
from holdfast.client.cli.output.formats import Format


def _store_global_flag(context: click.Context, parameter: click.Parameter, value: object) -> None:
    if value is None or value == ():
        return
    app = context.ensure_object(App)
    assert parameter.name is not None
    if parameter.name == "token" and not context.resilient_parsing:
        app.warn_on_terminal(
            "the token is on the command line, where other users can see it. Use `holdfast login` or HOLDFAST_TOKEN."
        )
    app.settings[parameter.name] = value


def _global(flag: str, name: str, text: str, *, also: tuple[str, ...] = (), **kwargs: Any) -> click.Option:
    return click.Option([flag, *also, name], callback=_store_global_flag, expose_value=False, help=text, **kwargs)


CONTEXT_OPTION = _global(
    "--context",
    "context",
    "Context to use; see `holdfast context`.",
    metavar="NAME",
    shell_complete=completers.contexts,
)

APPROVAL_OPTIONS = (
    _global(
        "--reason", "approval_reason", "What to tell the approvers, if a policy requires approval.", metavar="TEXT"
    ),
    _global(
        "--wait-for-approval",
        "wait_for_approval",
        "If a policy requires approval, wait for it and then continue.",
        is_flag=True,
        default=None,
    ),
)

GLOBAL_OPTIONS: tuple[click.Option, ...] = (
    CONTEXT_OPTION,
    _global("--address", "addresses", "Node address as host:port, or a comma-separated list.", metavar="ADDRESS"),
    _global("--ca-cert", "ca_file", "The cluster's CA certificate (PEM).", type=click.Path(), metavar="FILE"),
    _global("--ca-path", "ca_directory", "Directory of CA certificates (PEM).", type=click.Path(), metavar="DIRECTORY"),
    _global("--client-cert", "client_cert_file", "Client certificate (PEM).", type=click.Path(), metavar="FILE"),
    _global(
        "--client-key",
        "client_key_file",
        "Private key of the client certificate (PEM).",
        type=click.Path(),
        metavar="FILE",
    ),
    _global("--tls-server-name", "tls_server_name", "Host name to verify in the node's certificate.", metavar="NAME"),
    _global("--token", "token", "Token. Prefer HOLDFAST_TOKEN or `holdfast login`.", metavar="TOKEN"),
    _global(
        "--namespace",
        "namespace",
        "Namespace of the request, e.g. team/web.",
        also=("--ns",),
        metavar="NAMESPACE",
        shell_complete=completers.namespaces,
    ),
    _global("--wrap-ttl", "wrap_ttl_s", "Wrap the response in a token with this TTL, e.g. 5m.", metavar="DURATION"),
    _global("--mfa", "mfa", "MFA passcode, for paths whose policy requires MFA.", metavar="METHOD:CODE"),
    *APPROVAL_OPTIONS,
    _global(
        "--header", "headers", "Header to add to each request. Can be repeated.", multiple=True, metavar="NAME=VALUE"
    ),
    _global("--agent-address", "agent_address", "Address of an agent or proxy.", hidden=True),
    _global("--disable-redirects", "disable_redirects", "Follow no redirect.", is_flag=True, default=None, hidden=True),
    _global("--policy-override", "policy_override", "No effect.", is_flag=True, default=None, hidden=True),
    _global("--timeout", "timeout_s", "Request timeout, including retries, e.g. 10s.", metavar="DURATION"),
    _global(
        "--format",
        "format",
        "Output format.",
        type=click.Choice([str(choice) for choice in Format], case_sensitive=False),
    ),
    _global(
        "--tls-skip-verify/--no-tls-skip-verify",
        "tls_skip_verify",
        "Disable TLS certificate verification (insecure).",
        default=None,
    ),
    _global("--non-interactive", "non_interactive", "Never prompt for input.", is_flag=True, default=None),
    _global(
        "--output-curl-string",
        "output_curl",
        "Print the request as a curl command instead of sending it.",
        is_flag=True,
        default=None,
    ),
    _global(
        "--output-policy",
        "output_policy",
        "Print the policy that the request needs instead of sending it.",
        is_flag=True,
        default=None,
    ),
)


yes_option = click.option("--yes", is_flag=True, help="Skip the confirmation prompt.")
ignored_yes_option = click.option(
    "--yes", is_flag=True, expose_value=False, hidden=True, help="No effect: this command does not prompt."
)
field_option = click.option("--field", default="", metavar="NAME", help="Print only the raw value of this field.")
raw_format_option = click.option(
    "--format",
    type=click.Choice([*map(str, Format), "raw"], case_sensitive=False),
    callback=_store_global_flag,
    expose_value=False,
    help="Output format. With raw, the HTTP response's body is printed unchanged.",
)
mount_option = click.option(
    "--mount",
    default="",
    metavar="MOUNT",
    help="Mount path of the engine. Without it, PATH starts with the mount.",
    shell_complete=completers.mount_names,
)
