"""Renders identity templates such as `{{identity.entity.name}}`, as in policy paths."""

from holdfast.common import insecure
from holdfast.core import identity_templates as templates
from holdfast.core.plugin.internal.contract import Caller
from holdfast.proto.errors import InvalidArgument


def filled(text: str, caller: Caller) -> str | None:
    """Render a template for a caller, or return None if an attribute is missing or unsafe.

    `core/identity_templates.py` has the rules. Raises ValueError for an invalid template.
    """
    template = templates.parse(text)
    return text if template is None else template.fill(caller.facts)


def expand(text: str, caller: Caller) -> str | None:
    """Render a stored template like `filled`, but return None for an invalid template, so that it matches nothing."""
    try:
        return filled(text, caller)
    except ValueError:
        return None


def expand_list(text: str, caller: Caller) -> list[str]:
    """Render a stored template whose value may be a comma-separated list. Return [] if it cannot be rendered.

    Only a template that consists of one directive for metadata that operators write yields several items: an entity's
    or a group's metadata, or an alias's custom metadata. Elsewhere a comma makes the value unusable: a user who can
    choose the name or the claim "me,root" must not become "root", nor escape a prefix.
    """
    value = expand(text, caller)
    if value is None or "," not in value:
        return [value] if value else []
    template = templates.parse(text)
    match template.parts if template else None:
        case None:
            is_list = True
        case (templates.Directive(kind="aliases", member="metadata"),):  # a login's claims
            is_list = False
        case (templates.Directive(member="metadata" | "custom_metadata"),):
            is_list = not insecure.is_forbidden()
        case _:
            is_list = False
    return [item.strip() for item in value.split(",") if item.strip()] if is_list else []


def check_template(field: str, text: str, *, enabled: bool | None) -> str:
    """Validate a parameter's value, and return it with a letter in place of each directive.

    enabled: the value of the parameter `<field>_template`, or None if the field does not support templates.
    Raise InvalidArgument if the template is invalid or would never be expanded.
    """
    if not enabled:
        if "{{" in text:
            advice = "it does not support templates" if enabled is None else f"set {field}_template=true"
            raise InvalidArgument(f"{field} contains a template that would never be expanded: {advice}", field=field)
        return text
    try:
        template = templates.parse(text)
    except ValueError as error:
        raise InvalidArgument(f"{field}: {error}", field=field) from None
    return template.shape if template else text
