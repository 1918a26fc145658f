"""`holdfast policy`: who may do what, and why somebody may not."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click

from holdfast.client.cli.app import SETTINGS, App, Command, Group, pass_app, unasked_option
from holdfast.client.cli.completion import completers
from holdfast.client.cli.data import FILE_BYTES_MAX, decode_text
from holdfast.client.cli.logical import path_of_api
from holdfast.client.cli.output import table
from holdfast.client.cli.text import without_mark
from holdfast.client.local_errors import LocalError
from holdfast.client.policy_format import NotHcl, format_policy


@click.group("policy", cls=Group, context_settings=SETTINGS)
def policy() -> None:
    """Read and write policies, and ask why a request was refused.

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
    found = app.read(f"sys/policies/acl/{name.lower()}")
    app.show(found, lambda: str(found["policy"]).rstrip("\n"))


@policy.command(cls=Command, context_settings=SETTINGS)
@click.argument("name", shell_complete=completers.policies)
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@pass_app
def write(app: App, name: str, file: str) -> None:
    """Write a policy from a file, HCL or JSON; `-` reads it from standard input.

    \b
    Examples:
      holdfast policy write web-app web-app.hcl
      echo 'path "secret/data/web/*" { capabilities = ["read"] }' | holdfast policy write web -
    """
    text = _read(file)
    app.write(f"sys/policies/acl/{name.lower()}", {"policy": text})
    app.say(f"The policy {name.lower()} is written, and counts from now on.")


@policy.command(cls=Command, context_settings=SETTINGS)
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@pass_app
def fmt(app: App, file: str) -> None:
    """Put a policy's file into its canonical form; `-` reads standard input and prints. Asks no server.

    The text means what it meant, and every comment stays.

    \b
    Examples:
      holdfast policy fmt web-app.hcl
      holdfast policy read web-app | holdfast policy fmt -
    """
    text = _read(file)
    try:
        formatted = format_policy(text)
    except NotHcl as error:
        raise LocalError(f"{file} is not formatted: {error}.", field="file") from None
    if file == "-":
        click.echo(formatted, nl=False)
    elif formatted == text:
        app.say(f"{file} is in its canonical form already.")
    else:
        try:
            _replace(Path(file), formatted)
        except OSError as error:
            raise LocalError(f"{file} cannot be written: {error.strerror}.", field="file") from None
        app.say(f"Formatted {file}.")


@policy.command(cls=Command, context_settings=SETTINGS)
@click.argument("name", shell_complete=completers.policies)
@unasked_option
@pass_app
def delete(app: App, name: str) -> None:
    """Delete a policy. Tokens that have it lose what it gave, at once.

    \b
    Example:
      holdfast policy delete web-app
    """
    app.delete(f"sys/policies/acl/{name.lower()}")
    app.say("Deleted.")


@policy.command("why-denied", cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.any_path)
@click.option("--operation", default="read", help="create, read, update, patch, delete or list.  [default: read]")
@click.option("--accessor", default="", metavar="ACCESSOR", help="Names the token that was refused.")
@click.option("--policies", multiple=True, metavar="NAME,...", help="Ask about these, not a token's; may be repeated.")
@click.option("--parameters", multiple=True, metavar="NAME=VALUE,...", help="What the request has; may be repeated.")
@click.option("--wrap-ttl", default="", metavar="DURATION", help="The wrapping TTL that the request asks for.")
@pass_app
def why_denied(
    app: App,
    path: str,
    operation: str,
    accessor: str,
    policies: tuple[str, ...],
    parameters: tuple[str, ...],
    wrap_ttl: str,
) -> None:
    """Show which rules decide on a request, and what is missing. Needs "sudo" on sys/why-denied.

    The holder of a token finds its accessor by `holdfast read -field=accessor auth/token/lookup-self`.

    \b
    Examples:
      holdfast policy why-denied -accessor=ACCESSOR -operation=update secret/data/myapp/db
      holdfast policy why-denied -policies=web-app,default secret/data/myapp/db
    """
    if not accessor and not policies:
        raise LocalError("say who was refused: -accessor=ACCESSOR, or -policies=NAME,...", field="-accessor")
    with app.client() as client:
        with_versions = path_of_api(app, client, path, listed=operation == "list")
    if with_versions is not None:
        mount, path = with_versions
        app.caution(
            f"secrets at {mount} have versions, so what is asked for, and what a policy has to name, is {path}."
        )
    asked: dict[str, Any] = {
        "path": path,
        "operation": operation,
        "accessor": accessor,
        "policies": ",".join(policies),
    }
    if parameters:
        asked["parameters"] = dict(part.partition("=")[::2] for part in ",".join(parameters).split(","))
    if wrap_ttl:
        asked["wrap_ttl"] = wrap_ttl
    answer = app.write("sys/why-denied", asked)
    app.show(answer, lambda: _explained(answer))


def _read(file: str) -> str:
    try:
        with click.open_file(file, "rb") as opened:
            content = opened.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise LocalError(f"{file} cannot be read: {error.strerror}.", field="file") from None
    return without_mark(decode_text(content, "standard input" if file == "-" else str(Path(file))))


def _replace(file: Path, text: str) -> None:
    """Replace a file as a whole, so that nothing leaves half of it; a link stays one."""
    target = file.resolve()
    beside = target.with_name(f".{target.name}.{os.getpid()}.tmp")
    try:
        beside.write_bytes(text.encode())
        beside.chmod(target.stat().st_mode & 0o777)
        beside.replace(target)
    finally:
        beside.unlink(missing_ok=True)


def _explained(answer: Mapping[str, Any]) -> str:
    sources = answer.get("policy_sources") or {}
    policies = [f"{name} ({', '.join(sources[name])})" if name in sources else name for name in answer["policies"]]
    lines = [
        f"{answer['operation']} {answer['path']}: {'allowed' if answer['allowed'] else 'DENIED'}",
        f"Policies:  {', '.join(policies)}",
        f"Because:   {answer['detail']}",
    ]
    if missing := answer.get("missing_policies"):
        lines.append(f"Missing:   no policy is called {' or '.join(missing)}: write it, or correct the name")
    rules = [rule for rule in (answer.get("deciding_rule"), *(answer.get("other_rules") or [])) if rule]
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
    if unfilled := answer.get("rules_not_filled"):
        lines += ["", "Rules whose templates could not be filled for this token, and that match nothing:"]
        lines += [f"  {rule['policy']}:{rule['line']}  {rule['path']}" for rule in unfilled]
    return "\n".join(lines)
