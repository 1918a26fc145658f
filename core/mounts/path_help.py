"""Generates path help, as text and as structured data, from an engine's declarations."""

import textwrap
from collections.abc import Mapping, Sequence
from typing import Any

from holdfast.core.plugin.fields import Field, default_of
from holdfast.core.plugin.internal.contract import Engine, Guard, OperationSpec, PathSpec
from holdfast.core.request import Operation

_WIDTH = 80


def engine_help(engine: Engine) -> str:
    """Return an engine's `help`, or "" if it has none."""
    return str(getattr(engine, "help", ""))


def describe_path(spec: PathSpec) -> dict[str, Any]:
    """Return the description of a path as structured data."""
    return {
        "pattern": spec.pattern,
        "help": spec.help,
        "captures": {name: str(text) for name, text in spec.captures.items()},
        "operations": {
            operation.value: {
                "help": declared.help,
                "capabilities": capabilities(spec, operation),
                "writes": operation.writes or declared.writes,
                "takes_other_members": declared.free_form,
                "members": {name: _describe_field(field) for name, field in declared.fields.items()},
            }
            for operation, declared in spec.operations.items()
        },
    }


def needs_token(spec: PathSpec, operation: Operation) -> bool:
    declared = spec.operations.get(operation)
    if declared is not None and declared.action is not None and declared.action.guard is not Guard.TOKEN:
        return False
    return not getattr(spec, "unauthenticated", False)


def capabilities(spec: PathSpec, operation: Operation) -> list[str]:
    """Return the capabilities that an operation requires; empty if the path is not subject to policies."""
    if not needs_token(spec, operation) or getattr(spec, "every_token", False):
        return []
    declared = spec.operations.get(operation)
    if declared is not None and declared.delegates:
        return []
    if declared is not None and declared.action is not None:
        operation, _ = declared.action.allowed_as or (operation, "")
    if operation in (Operation.CREATE, Operation.UPDATE) and spec.exists is not None:
        needed = ["create or update"]
    elif operation is Operation.CREATE:
        needed = ["update"]
    else:
        needed = [operation.value]
    return [*needed, *(["sudo"] if spec.sudo else [])]


def path_text(path: str, specs: Sequence[PathSpec]) -> str:
    """Return the help text for the declared paths that match a request path."""
    parts = [f"Request:  {path}"]
    for spec in specs:
        parts.append(f"Matches:  {spec.pattern or '(the mount itself)'}\n\n{_wrap(spec.help, '')}")
        captures = [f"    {name}\n{_wrap(text, ' ' * 8)}" for name, text in spec.captures.items()]
        if captures:
            parts.append("## CAPTURES\n\n" + "\n\n".join(captures))
        parts += [_operation_text(spec, operation, declared) for operation, declared in spec.operations.items()]
    return "\n\n".join(parts)


def mount_text(mount: str, engine: Engine, paths: Sequence[PathSpec]) -> str:
    """Return the help text for a mount: its description and its paths."""
    head = f"## MOUNT\n\n    {mount}\n{_wrap(engine_help(engine) or f'An engine of type {engine.type}.', ' ' * 8)}"
    sections = [
        f"    {spec.pattern or '(the mount itself)'}  [{', '.join(spec.operations)}]\n{_wrap(spec.help, ' ' * 8)}"
        for spec in paths
    ]
    return f"{head}\n\n## PATHS\n\n" + "\n\n".join(sections)


def _operation_text(spec: PathSpec, operation: Operation, declared: OperationSpec) -> str:
    needs = ", ".join(capabilities(spec, operation))
    if not needs:
        needs = "a token, but no capability on this path" if needs_token(spec, operation) else "no token"
    text = f"## {operation.value.upper()}  (needs {needs})\n\n{_wrap(declared.help, ' ' * 4)}"
    for name, field in declared.fields.items():
        text += f"\n\n    {name} ({_field_summary(field)})\n{_wrap(_field_help(field), ' ' * 8)}"
    return text + ("\n\n    Also accepts any other parameter." if declared.free_form else "")


def _describe_field(field: Field) -> Mapping[str, Any]:
    return {
        "type": field.kind,
        "help": field.help,
        "required": field.required,
        "default": default_of(field),
        "secret": field.secret,
        "deprecated": field.deprecated or None,
    }


def _field_summary(field: Field) -> str:
    marks = [field.kind]
    marks += ["required"] if field.required else []
    default = default_of(field)
    marks += [f"default: {_format_default(default)}"] if default not in (None, "", [], {}) else []
    marks += ["secret"] if field.secret else []
    marks += ["deprecated"] if field.deprecated else []
    return ", ".join(marks)


def _format_default(default: Any) -> str:
    """Format a default value as it would be typed on the command line."""
    if isinstance(default, bool):
        return str(default).lower()
    return ",".join(map(str, default)) if isinstance(default, list) else str(default)


def _field_help(field: Field) -> str:
    return field.help + (f" Deprecated: {field.deprecated}" if field.deprecated else "")


def _wrap(text: str, indent: str) -> str:
    return textwrap.fill(text, _WIDTH, initial_indent=indent, subsequent_indent=indent)
