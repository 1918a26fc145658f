"""`holdfast agent generate-config`: writes a configuration that runs a program with secrets in its environment."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.sync import Client

_LOGIN = """\
auto_auth {{
  method "token_file" {{
    config = {{ token_file_path = {token_file} }}
  }}
}}

"""
_ADDRESS = """\
vault {{
  address = {address}
}}

"""
_CONFIG = """\
{login}template_config {{
  static_secret_render_interval = "5m"
  exit_on_retry_failure         = true
}}

{address}{templates}exec {{
  command                   = {command}
  restart_on_secret_changes = "always"
  restart_stop_signal       = "SIGTERM"
}}
"""
_TEMPLATE = """\
env_template "{variable}" {{
  contents             = {contents}
  error_on_missing_key = true
}}

"""


@click.command("generate-config", cls=Command, context_settings=SETTINGS)
@click.argument("file", default="agent.hcl", type=click.Path(path_type=Path))
@click.option(
    "--type", required=True, expose_value=False, type=click.Choice(["env-template"]), help="What to generate."
)
@click.option("--path", "paths", multiple=True, metavar="PATH", help="A KV secret, or FOLDER/*. Can be repeated.")
@click.option("--exec", "command", default="env", metavar="COMMAND", help="The program to run.  [default: env]")
@pass_app
def generate_config(app: App, /, *, file: Path, paths: tuple[str, ...], command: str) -> None:
    """Write an agent configuration with one variable for each field of some secrets.

    FILE defaults to agent.hcl. The configuration logs in with the token of `holdfast login`, which suits local tests.

    \b
    Example:
      holdfast agent generate-config -type=env-template -exec="./app serve" -path="secret/app/*"
    """
    with app.quiet_client() as client:
        templates = "".join(template for path in paths for template in _templates(client, path.strip("/")))
    config = app.config()
    text = _CONFIG.format(
        login="" if config.context else _LOGIN.format(token_file=_quoted(str(app.token_file))),
        address="" if config.context else _ADDRESS.format(address=_quoted(",".join(map(config.url, config.targets)))),
        templates=templates,
        command=_quoted(command.split()),
    )
    try:
        file.write_text(text, encoding="utf-8")
    except OSError as error:
        raise LocalError(f"cannot write {file}: {error.strerror}.", field="file") from None
    if config.context:
        app.print_message(f"Wrote {file}. Run it with `holdfast agent -context={config.context} -config={file}`.")
    else:
        app.print_message(f"Wrote {file}. Replace its token_file method before you use it in production.")


def _templates(client: Client, path: str) -> Iterator[str]:
    """Yield an `env_template` block for each field of the secrets at a path."""
    mount = client.logical.read(f"sys/internal/ui/mounts/{path.removesuffix('*').rstrip('/')}").data or {}
    prefix, versioned = str(mount.get("path", "")), (mount.get("options") or {}).get("version") == "2"
    name = path.removeprefix(prefix)
    if versioned:
        name = re.sub("^(data|metadata)/", "", name)
    names = _walk(client, prefix + "metadata/" * versioned, name.removesuffix("*")) if path.endswith("/*") else [name]
    for secret in (f"{prefix}{'data/' * versioned}{one}" for one in names):
        data, fields = client.logical.read(secret).data or {}, ".Data.data" if versioned else ".Data"
        for key in sorted((data.get("data") or {}) if versioned else data):
            value = f"{fields}.{key}" if key.isidentifier() else f"index {fields} {_quoted(key)}"
            yield _TEMPLATE.format(
                variable="_".join(re.findall(r"[^\W_]+", f"{secret.rpartition('/')[2]} {key}")).upper(),
                contents=_quoted(f"{{{{ with secret {_quoted(secret)} }}}}{{{{ {value} }}}}{{{{ end }}}}"),
            )


def _walk(client: Client, root: str, folder: str) -> Iterator[str]:
    for key in sorted((client.logical.list(root + folder).data or {}).get("keys", ())):
        yield from _walk(client, root, folder + key) if key.endswith("/") else [folder + key]


def _quoted(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)
