"""`holdfast policy`: manages ACL policies, explains denials and analyzes access."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.audit_search import period_options, query_cluster, warn_of_gaps
from holdfast.client.cli.commands.policy_format import NotHcl, find_unknown_capabilities, format_policy
from holdfast.client.cli.completion import completers
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.flags import ignored_yes_option
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.input.data import FILE_BYTES_MAX, check_size
from holdfast.client.cli.output.errors import EXIT_REMOTE, reading
from holdfast.client.cli.output.formats import table
from holdfast.client.local_errors import LocalError
from holdfast.common.text_files import decode_text


@click.group("policy", cls=Group, context_settings=SETTINGS)
def policy() -> None:
    """Manage ACL policies and explain denied requests.

    \b
    Examples:
      holdfast policy write web-app web-app.hcl
      holdfast policy list
      holdfast policy why-denied -accessor=ACCESSOR -operation=update secret/data/myapp/db
    """


@policy.command("list", cls=Command, context_settings=SETTINGS)
@pass_app
def list_(app: App) -> None:
    """List the policies.

    \b
    Example:
      holdfast policy list
    """
    with app.client() as client:
        names = (client.logical.list("sys/policies/acl").data or {})["keys"]
    if app.follows(Difference.OUTPUT):
        names.sort(key=lambda name: name == "root")
    app.show(names, lambda: "\n".join(names))


@policy.command(cls=Command, context_settings=SETTINGS)
@click.argument("name", shell_complete=completers.policies)
@pass_app
def read(app: App, name: str) -> None:
    """Show the text of a policy.

    \b
    Example:
      holdfast policy read default
    """
    if not name.strip("/ "):
        raise LocalError("the policy's name is empty.", field="name")
    with reading(name.lower(), "No policy named:"):
        data = app.read(f"sys/policies/acl/{name.lower()}")
    if name.lower() == "root":
        app.caution("the root policy is built in, and allows everything. It has no text.")
    app.show(data, lambda: str(data["policy"]).rstrip("\n"))


@policy.command(cls=Command, context_settings=SETTINGS)
@click.argument("name", shell_complete=completers.policies)
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@pass_app
def write(app: App, name: str, file: str) -> None:
    """Create or update a policy from a file.

    FILE is HCL or JSON; `-` reads standard input.

    \b
    Examples:
      holdfast policy write web-app web-app.hcl
      echo 'path "secret/data/web/*" { capabilities = ["read"] }' | holdfast policy write web -
    """
    from holdfast.client.cli.input.paths import check_changed_name

    check_changed_name(name)
    text = _read(file)
    app.write(f"sys/policies/acl/{name.lower()}", {"policy": text})
    app.print_message(
        f"The policy {name.lower()} is written and takes effect immediately.",
        vault=f"Success! Uploaded policy: {name.lower()}",
    )


@policy.command(cls=Command, context_settings=SETTINGS)
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@pass_app
def fmt(app: App, file: str) -> None:
    """Format a policy file in the canonical style.

    With `-`, reads standard input and prints the result. The policy's meaning and comments are preserved. Does not
    contact a server.

    \b
    Examples:
      holdfast policy fmt web-app.hcl
      holdfast policy read web-app | holdfast policy fmt -
    """
    text = _read(file)
    try:
        formatted = format_policy(text)
    except NotHcl as error:
        raise LocalError(f"cannot format {file}: {error}.", field="file") from None
    for capability in find_unknown_capabilities(text):
        app.caution(f"{capability!r} is not a capability, so `policy write` will reject this policy.")
    if file == "-":
        click.echo(formatted, nl=False)
    elif formatted == text:
        app.print_message(f"{file} is already formatted.", vault=f"Success! Formatted policy: {file}")
    else:
        try:
            _replace(Path(file), formatted)
        except OSError as error:
            raise LocalError(f"cannot write {file}: {error.strerror}.", field="file") from None
        app.print_message(f"Formatted {file}.", vault=f"Success! Formatted policy: {file}")


@policy.command(cls=Command, context_settings=SETTINGS)
@click.argument("name", shell_complete=completers.policies)
@ignored_yes_option
@pass_app
def delete(app: App, name: str) -> None:
    """Delete a policy.

    Tokens that have the policy lose its capabilities immediately.

    \b
    Example:
      holdfast policy delete web-app
    """
    from holdfast.client.cli.input.paths import check_changed_name

    check_changed_name(name)
    app.delete(f"sys/policies/acl/{name.lower()}")
    app.print_message("Deleted.", vault=f"Success! Deleted policy: {name.lower()}")


@policy.command("why-denied", cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.any_path)
@click.option(
    "--operation",
    default="read",
    help="Operation to check: create, read, update, patch, delete, list or subscribe.  [default: read]",
)
@click.option("--accessor", default="", metavar="ACCESSOR", help="Accessor of the token that was denied.")
@click.option("--person", default="", metavar="NAME", help="Name or email address of the person who was denied.")
@click.option(
    "--policies", multiple=True, metavar="NAME,...", help="Check these policies instead of a token's. Can be repeated."
)
@click.option(
    "--parameters", multiple=True, metavar="NAME=VALUE,...", help="Parameters of the request. Can be repeated."
)
@click.option("--wrap-ttl", default="", metavar="DURATION", help="Wrapping TTL of the request.")
@click.option("--remote-address", default="", metavar="ADDRESS", help="IP address of the request's client.")
@pass_app
def why_denied(
    app: App,
    path: str,
    operation: str,
    accessor: str,
    person: str,
    policies: tuple[str, ...],
    parameters: tuple[str, ...],
    wrap_ttl: str,
    remote_address: str,
) -> None:
    """Explain why a request is allowed or denied.

    Shows the deciding rules and what is missing. Requires "sudo" on sys/why-denied. A token's holder can find its
    accessor with `holdfast read -field=accessor auth/token/lookup-self`.

    \b
    Examples:
      holdfast policy why-denied -accessor=ACCESSOR -operation=update secret/data/myapp/db
      holdfast policy why-denied -person=carol@example.com secret/myapp/db
      holdfast policy why-denied -policies=web-app,default secret/data/myapp/db
    """
    if not (accessor or person or policies):
        raise LocalError(
            "specify the person with -person=NAME, the token with -accessor=ACCESSOR, or the policies with"
            " -policies=NAME,...",
            field="-accessor",
        )
    request: dict[str, Any] = {
        "path": path,
        "operation": operation,
        "accessor": accessor,
        "policies": ",".join(policies),
    }
    if person:
        request["person"] = person
    if parameters:
        request["parameters"] = dict(part.partition("=")[::2] for part in ",".join(parameters).split(","))
    if wrap_ttl:
        request["wrap_ttl"] = wrap_ttl
    if remote_address:
        request["remote_address"] = remote_address
    explanation = app.write("sys/why-denied", request)
    for note in explanation.get("notes", ()):
        app.caution(f"{note}.")
    app.show(explanation, lambda: _format_explanation(explanation))


@policy.command(cls=Command, context_settings=SETTINGS)
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@pass_app
def validate(app: App, file: str) -> int:
    """Check a policy file without writing it.

    Prints each error and warning with its line. Exits with 2 if `holdfast policy write` would reject the policy.

    \b
    Example:
      holdfast policy validate web-app.hcl
    """
    result = app.write("sys/policy-validate", {"policy": _read(file)})
    lines = [
        ":".join(map(str, filter(None, (file, problem["line"], problem["column"]))))
        + f": {problem['severity']}: {problem['message']}"
        for problem in result["problems"]
    ]
    app.show(result, lambda: "\n".join(lines) or "The policy is valid.")
    return 0 if result["valid"] else EXIT_REMOTE


@policy.command(cls=Command, context_settings=SETTINGS)
@click.argument("name", shell_complete=completers.policies)
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@period_options("24h")
@click.option("--limit", type=int, metavar="N", help="Maximum number of changed requests to show.  [default: 100]")
@pass_app
def simulate(app: App, /, name: str, file: str, **parameters: Any) -> None:
    """Show which recent requests a draft policy would newly deny or allow.

    Replays the audit log's requests by tokens with the policy NAME, with FILE in its place. Nothing is written. An
    empty FILE checks the policy's deletion. The result is "unknown" where it depends on a hashed parameter value.
    Requires "sudo" on sys/access-analysis/policy.

    \b
    Examples:
      holdfast policy simulate web-app web-app.hcl
      holdfast policy simulate -start=168h web-app /dev/null
    """
    from holdfast.client.cli.commands.access_analysis import format_draft_effect

    effect = query_cluster(app, "sys/access-analysis/policy", {"name": name, "policy": _read(file), **parameters})
    app.show(effect, lambda: format_draft_effect(effect))
    warn_of_gaps(app, effect)


@policy.command("who-can", cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.any_path)
@click.option(
    "--operation",
    default="read",
    help="Operation to check: create, read, update, patch, delete or list.  [default: read]",
)
@click.option("--person", metavar="NAME", help="Show only the access of the person with this name or email address.")
@click.option("--limit", type=int, metavar="N", help="Maximum number of rows of each kind.  [default: 100]")
@pass_app
def who_can(app: App, path: str, operation: str, person: str | None, limit: int | None) -> None:
    """Show the policies, groups, entities, roles and tokens that can access a path.

    For a folder, shows those that can access anything below it. Requires "sudo" on sys/access-analysis/path.

    \b
    Examples:
      holdfast policy who-can secret/billing/db
      holdfast policy who-can secret/billing
      holdfast policy who-can -operation=update pki/issue/web
    """
    from holdfast.client.cli.commands.access_analysis import format_path_access

    request = {"path": path, "operation": operation, "person": person, "limit": limit}
    access = query_cluster(app, "sys/access-analysis/path", request)
    app.show(access, lambda: format_path_access(access))


def _read(file: str) -> str:
    try:
        with click.open_file(file, "rb") as opened:
            content = opened.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise LocalError(f"cannot read {file}: {error.strerror}.", field="file") from None
    source = "standard input" if file == "-" else str(Path(file))
    check_size(content, source)
    return decode_text(content, source, LocalError)


def _replace(file: Path, text: str) -> None:
    """Replace a file's content atomically, preserving symlinks and the file mode."""
    target = file.resolve()
    temporary = target.with_name(f".{target.name}.{os.getpid()}.tmp")
    try:
        temporary.write_bytes(text.encode())
        temporary.chmod(target.stat().st_mode & 0o777)
        temporary.replace(target)
    finally:
        temporary.unlink(missing_ok=True)


def _format_explanation(explanation: Mapping[str, Any]) -> str:
    sources = explanation.get("policy_sources") or {}
    policies = [f"{name} ({', '.join(sources[name])})" if name in sources else name for name in explanation["policies"]]
    lines = [
        f"{explanation['operation']} {explanation['path']}: {'allowed' if explanation['allowed'] else 'DENIED'}",
        f"Policies:  {', '.join(policies)}",
        f"Because:   {explanation['detail']}",
    ]
    if explanation.get("deciding_path", explanation["path"]).rstrip("/") != explanation["path"].rstrip("/"):
        lines.append(f"Checked:   {explanation['deciding_path']}")
    lines += [f"Unchecked: {effect}" for effect in explanation.get("effects_not_evaluated") or ()]
    if missing := explanation.get("missing_policies"):
        lines.append(f"Missing:   no policy is named {' or '.join(missing)}: create it, or correct the name")
    rules = [rule for rule in (explanation.get("deciding_rule"), *(explanation.get("other_rules") or [])) if rule]
    if rules:
        rows = [
            [
                "decides" if number == 0 else "less specific",
                rule["path"],
                ",".join(rule["capabilities"]),
                " ".join(f"{source['policy']}:{source['line']}" for source in rule["from"]),
            ]
            for number, rule in enumerate(rules)
        ]
        lines += ["", table(["Rule", "Path", "Capabilities", "Policy:Line"], rows)]
    if unfilled := explanation.get("rules_not_filled"):
        lines += ["", "Templated rules that could not be resolved for this token, and so match nothing:"]
        lines += [f"  {rule['policy']}:{rule['line']}  {rule['path']}" for rule in unfilled]
    return "\n".join(lines)
