"""The transform engine's paths and configuration endpoints, compatible with Vault's."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.effects import Effect, vault_routes, with_effects
from holdfast.core.plugin.forms import Metadata, matches
from holdfast.core.plugin.helpers.batches import with_batch
from holdfast.core.plugin.helpers.due_index import AGAIN_S, DUE, due_at, first_due
from holdfast.core.plugin.internal.layout import Layout, ObjectKind
from holdfast.core.plugin.names import all_names, scan
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.presentation import Capture, EnginePresentation, Reference, masked, unmasked
from holdfast.core.plugin.records import find, save
from holdfast.engines.transform import encode_decode as coding
from holdfast.engines.transform import history, safeguards, templates, tokens
from holdfast.engines.transform.ff1 import RADIX_MAX
from holdfast.engines.transform.merging import MERGE_RULES
from holdfast.engines.transform.records import (
    ALPHABETS,
    FPE,
    GENERATED,
    INTERNAL,
    KINDS,
    MASKING,
    SUPPLIED,
    TEMPLATES,
    TOKENIZATION,
    Alphabet,
    Key,
    Role,
    Template,
    Transformation,
    alphabet_of,
    template_of,
)
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

_PAGE = 25
"""How many tokens to delete in one write, without yielding to the event loop."""

_FILTER = Text("A glob that selects the names to list. * matches any characters.", default="*")
_FORCE = Boolean("Accept a template with which FPE values may not decode to their originals.", default=False)
_ROLE: Mapping[str, Field] = {
    "transformations": Texts(
        "The transformations that the role may use.",
        default=None,
        refers_to=Reference("transformation", "transformation"),
        if_empty=IfEmpty.NOTHING,
    )
}
_TEMPLATE: Mapping[str, Field] = {
    "type": Text("The syntax of the template's pattern.", choices=("regex",), default=None),
    "pattern": Text("An RE2 regular expression whose capture groups are transformed.", bytes_max=4096, default=None),
    "alphabet": Text(
        "The name of the alphabet of the transformed characters.",
        refers_to=Reference("alphabet", "alphabet"),
        default=None,
    ),
    "encode_format": Text(
        "The format of an encoded value, such as $1-$2. If empty, the input's format is preserved.", default=None
    ),
    "decode_formats": Metadata("Named formats for decoded values.", default=None),
    "force": _FORCE,
}
_COMMON: Mapping[str, Field] = {
    "allowed_roles": Texts(
        "The roles that may use the transformation. * matches any characters.",
        default=None,
        refers_to=Reference("role", "role", globs=True),
        if_empty=IfEmpty.NOTHING,
    )
}
_KEYED: Mapping[str, Field] = {
    "deletion_allowed": Boolean("Allow deleting the transformation and its key."),
    "decode_only": Boolean("Reject encoding, as after an adoption by `snapshot repair`."),
}
_TEMPLATES: Mapping[str, Field] = {
    "template": Text("The name of the template.", default=None, refers_to=Reference("template", "template")),
    "templates": Texts(
        "The template as a list of one name, as Terraform sends it.",
        default=None,
        refers_to=Reference("template", "template"),
        if_empty=IfEmpty.NOTHING,
    ),
}
_PARAMETERS: Mapping[str, Mapping[str, Field]] = {
    FPE: {
        **_TEMPLATES,
        "tweak_source": Text(
            "The source of the tweak: supplied by the caller, generated for each encryption, or internal.",
            choices=(SUPPLIED, GENERATED, INTERNAL),
            default=None,
        ),
        **_COMMON,
        **_KEYED,
        "force": _FORCE,
    },
    MASKING: {
        **_TEMPLATES,
        "masking_character": Text("The character that replaces each masked character.", default=None),
        **_COMMON,
    },
    TOKENIZATION: {
        "mapping_mode": Text(
            "Only default is supported: a value cannot be recovered without its token.",
            choices=("default",),
            default=None,
        ),
        "convergent": Boolean("Produce the same token for the same value."),
        "max_ttl": Duration("The maximum TTL of a token."),
        "stores": Texts(
            "The token store. Only builtin/internal is supported.",
            choices=("builtin/internal",),
            default=None,
            if_empty=IfEmpty.NOTHING,
        ),
        **_COMMON,
        **_KEYED,
    },
}
_ANY: Mapping[str, Field] = {
    "type": Text("The transformation type: fpe, masking or tokenization.", choices=KINDS, default=None),
    **{name: field for fields in _PARAMETERS.values() for name, field in fields.items()},
}

_EFFECTS = (
    Effect("value.decode", "update decode/{role}", vault_routes("update decode/{role}/{decode_format}")),
    Effect("transformation.list", "list transformation", vault_routes("list transformations")),
    Effect(
        "transformation.write",
        "update transformation/{name...}",
        vault_routes(*(f"update transformations/{kind}/{{name}}" for kind in KINDS)),
    ),
)


class TransformEngine:
    """The transform secrets engine. All state is in the storage view."""

    type = "transform"
    layout = Layout(ObjectKind("role", "role/"))
    merge_rules = MERGE_RULES
    help = "Format-preserving encryption, masking and tokenization."
    presentation = EnginePresentation(
        response_fields=(
            *masked("encoded_value decoded_value batch_results tokens"),
            *unmasked("type valid tokenized"),
        ),
        main_list="role",
    )
    sole_routes = (
        "alphabet",
        "alphabet/{name...}",
        "encode/{role}",
        "metadata/{role}",
        "role",
        "role/{name...}",
        "template",
        "template/{name...}",
        "tokenized/{role}",
        "tokens/{role}",
        "transformation/{name...}",
        "validate/{role}",
    )
    attention = safeguards.CHECKS
    period_s = 60.0
    work_folders = ("gone", DUE)

    def paths(self) -> Sequence[PathSpec]:
        paths = (
            *_folder("role", "A role: the transformations that a client may use.", _write_role, _ROLE),
            *_folder(
                "alphabet",
                "An alphabet: the characters of a transformed value.",
                _write_alphabet,
                {"alphabet": Text("The characters of the alphabet, each only once.", bytes_max=2**18)},
            ),
            *_folder("template", "A template: which parts of a value are transformed.", _write_template, _TEMPLATE),
            *_folder("transformation", "A transformation: how values are encoded.", _write_transformation, _ANY),
            _path(
                "transformations",
                "The configured transformations: format-preserving encryption, masking and tokenization.",
                {Operation.LIST: OperationSpec(_list, "List the names of the transformations.")},
            ),
            *(_transformation_type_path(kind) for kind in KINDS),
            _role_endpoint("encode/{role}", "Encrypts, masks or tokenizes values.", coding.encode, coding.ENCODE),
            _role_endpoint(
                "decode/{role}", "Recovers the original of encrypted or tokenized values.", coding.decode, coding.DECODE
            ),
            _role_endpoint(
                "decode/{role}/{decode_format}",
                "Decodes values into one of the template's decode formats.",
                coding.decode,
                coding.DECODE,
            ),
            _role_endpoint("validate/{role}", "Checks whether a token is valid.", coding.validate, coding.TOKEN),
            _role_endpoint("metadata/{role}", "Returns the metadata of a token.", coding.metadata, coding.TOKEN),
            _role_endpoint(
                "tokenized/{role}",
                "Checks whether a value has been tokenized.",
                coding.tokenized,
                coding.TOKEN,
                OperationSpec(
                    coding.remove_by_value, "Delete the tokens of a value.", with_batch(coding.FIND), serialize=False
                ),
            ),
            _role_endpoint(
                "tokens/{role}",
                "Finds the tokens of a value.",
                coding.lookup,
                coding.FIND,
                OperationSpec(
                    coding.remove,
                    "Delete a tokenized value, so that its token can no longer be decoded.",
                    with_batch(coding.REMOVE),
                    serialize=False,
                ),
            ),
        )
        return with_effects(paths, _EFFECTS)

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """Delete a batch of tokens that have expired or whose transformation was deleted."""

        async def remove(name: str, mark: str) -> bool:
            await tokens.remove(view, name, mark)
            return True

        async def try_removing(name: str, mark: str) -> bool:
            return bool(await context.attempt(f"token/{name}/{mark[:8]}", remove, name, mark))

        async for name in scan(view, "gone"):
            if not await view.list(f"token/{name}", limit=1):
                view.delete(f"gone/{name}")
                return True
            removed = 0
            async for mark in scan(view, f"token/{name}"):
                removed += await try_removing(name, mark)
                if removed == _PAGE:
                    break
            if removed:
                return True
        if context.purge_time is None:
            return False
        due = await first_due(view, context.purge_time.timestamp())
        if due is None:
            return False
        path, _, token = due
        expired, name = path.rpartition("/")[0], token.rpartition("/")[0]
        for mark in await view.list(expired, limit=_PAGE):
            view.delete(f"{expired}/{mark}")
            if not await try_removing(name, mark):
                view.put(due_at(context.now.timestamp() + AGAIN_S, "token", f"{name}/{mark}"), b"1")
        return True


def _path(pattern: str, help_: str, operations: Mapping[Operation, OperationSpec]) -> PathSpec:
    texts = {
        "name": "The name of the role, transformation, template or alphabet.",
        "role": Capture("The role's name.", Reference("role", "role")),
        "decode_format": "A name from the template's decode_formats.",
    }
    captures = {name: text for name, text in texts.items() if f"{{{name}" in pattern}
    return PathSpec(pattern, operations, help_, captures=captures)


def _folder(folder: str, help_: str, write: Any, fields: Mapping[str, Field]) -> tuple[PathSpec, PathSpec]:
    entry_operations = {
        Operation.READ: OperationSpec(_read, f"Read the {folder}."),
        Operation.UPDATE: OperationSpec(
            write, f"Create or update the {folder}. Omitted parameters keep their values.", fields
        ),
        Operation.DELETE: OperationSpec(_delete, f"Delete the {folder}."),
    }
    list_operations = {Operation.LIST: OperationSpec(_list, f"List the names of the {folder}s.", {"filter": _FILTER})}
    return _path(folder, help_, list_operations), _path(f"{folder}/{{name...}}", help_, entry_operations)


def _transformation_type_path(kind: str) -> PathSpec:
    async def write(ctx: HandlerContext, view: StorageView) -> Response:
        return await _write_transformation(msgspec.structs.replace(ctx, data={**ctx.data, "type": kind}), view)

    update = OperationSpec(
        write, f"Create or update the {kind} transformation. Omitted parameters keep their values.", _PARAMETERS[kind]
    )
    return _path(f"transformations/{kind}/{{name}}", f"Transformations of the type {kind}.", {Operation.UPDATE: update})


def _role_endpoint(
    pattern: str, help_: str, serve: Any, fields: Mapping[str, Field], delete: OperationSpec | None = None
) -> PathSpec:
    update = OperationSpec(serve, help_, with_batch(fields), serialize=False, reads=True)
    operations = {Operation.UPDATE: update, **({} if delete is None else {Operation.DELETE: delete})}
    return _path(pattern, help_, operations)


_KINDS: Mapping[str, tuple[type[Any], Mapping[str, Any]]] = {
    "role": (Role, {}),
    "alphabet": (Alphabet, ALPHABETS),
    "template": (Template, TEMPLATES),
    "transformation": (Transformation, {}),
}


async def _list(ctx: HandlerContext, view: StorageView) -> Response:
    folder = ctx.path.removesuffix("s") if ctx.path == "transformations" else ctx.path
    names = [*sorted(_KINDS[folder][1]), *await all_names(view, folder)]
    if not names:
        raise NotFound(f"no {folder}s exist in this mount")
    return Response(data={"keys": [name for name in names if matches(ctx.data.get("filter", "*"), name)]})


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    folder, _, name = ctx.path.partition("/")
    kind, builtin = _KINDS[folder]
    record = builtin.get(name) or await find(view, ctx.path, kind)
    if record is None:
        raise NotFound(f"no {folder} with this name exists")
    response = msgspec.structs.asdict(record)
    del response["format"]
    if isinstance(record, Transformation):
        fields = {*_PARAMETERS[record.type], "type"}
        response = {name: value for name, value in response.items() if name in fields and value is not msgspec.UNSET}
        if record.type != TOKENIZATION:
            response["templates"] = [response.pop("template")]
    return Response(data={name: list(item) if isinstance(item, tuple) else item for name, item in response.items()})


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    folder, _, name = ctx.path.partition("/")
    _check_name(name)
    users = await safeguards.find_users(view, ctx.path) if folder in ("template", "alphabet") else []
    if folder == "transformation":
        transformation = await find(view, ctx.path, Transformation)
        if transformation is not None and transformation.type != MASKING and not transformation.deletion_allowed:
            raise InvalidArgument(
                "deleting the transformation deletes its key, so its encoded values could not be decoded: set"
                " deletion_allowed=true first"
            )
        view.delete(f"key/{name}")
        await history.forget(view, name)
        if transformation is not None and transformation.type == TOKENIZATION:
            view.put(f"gone/{name}", b"")
    async with safeguards.guard_encodings(ctx, view, users):
        view.delete(ctx.path)
    return Response()


def _provided_parameters(ctx: HandlerContext) -> dict[str, Any]:
    return {name: value for name, value in ctx.data.items() if value is not None and name != "force"}


def _check_name(name: str) -> None:
    if "/" in name:
        raise InvalidArgument("a name must not contain a slash, and builtin/ entries cannot be changed", field="name")


async def _write_role(ctx: HandlerContext, view: StorageView) -> Response:
    _check_name(ctx.fields["name"])
    before = await find(view, ctx.path, Role) or Role()
    save(view, ctx.path, msgspec.structs.replace(before, **_provided_parameters(ctx)))
    return Response()


async def _write_alphabet(ctx: HandlerContext, view: StorageView) -> Response:
    _check_name(ctx.fields["name"])
    characters = ctx.data["alphabet"]
    if not 2 <= len(characters) <= RADIX_MAX or len(set(characters)) < len(characters):
        raise InvalidArgument(f"an alphabet must have 2 to {RADIX_MAX} distinct characters", field="alphabet")
    before = await find(view, ctx.path, Alphabet)
    if before is not None and before.alphabet != characters:
        raise FailedPrecondition(
            "an alphabet cannot be changed, because encoded values could no longer be decoded: create another alphabet"
        )
    async with safeguards.guard_encodings(ctx, view, await safeguards.find_users(view, ctx.path)):
        save(view, ctx.path, Alphabet(alphabet=characters))
    return Response()


async def _write_template(ctx: HandlerContext, view: StorageView) -> Response:
    is_forced = bool(ctx.data.get("force"))
    _check_name(ctx.fields["name"])
    before, sent = await find(view, ctx.path, Template), _provided_parameters(ctx)
    if before is None and not sent.get("pattern"):
        raise InvalidArgument("pattern is missing", field="pattern")
    if "pattern" in sent:
        sent["pattern"] = sent["pattern"].rstrip("\r\n")  # the pattern may have been read from a file
    after = Template(**sent) if before is None else msgspec.structs.replace(before, **sent)
    templates.check_formats(after.pattern, [after.encode_format, *after.decode_formats.values()])
    await alphabet_of(view, after.alphabet)
    users = await safeguards.find_users(view, ctx.path)
    if not is_forced and users and before is not None and before.encode_format != after.encode_format:
        await safeguards.check_format(ctx, view, after)
    async with safeguards.guard_encodings(ctx, view, users, is_forced=is_forced):
        save(view, ctx.path, after)
    return Response()


async def _write_transformation(ctx: HandlerContext, view: StorageView) -> Response:
    is_forced = bool(ctx.data.get("force"))
    name, sent = ctx.fields["name"], _provided_parameters(ctx)
    _check_name(name)
    path = f"transformation/{name}"
    before = await find(view, path, Transformation)
    kind = sent.get("type") or (before.type if before else "")
    if not kind:
        raise InvalidArgument("type is missing: fpe, masking or tokenization", field="type")
    if await view.get(f"gone/{name}") is not None:
        raise FailedPrecondition(
            "the tokens of a deleted transformation with this name are still being removed: use another name, or"
            " retry in a minute"
        )
    if before is not None and (kind != before.type or sent.get("convergent", before.convergent) != before.convergent):
        raise InvalidArgument("the type and the convergent setting of a transformation cannot be changed", field="type")
    if before is not None and sent.get("tweak_source", before.tweak_source) != before.tweak_source:
        raise InvalidArgument(
            "tweak_source cannot be changed: existing encoded values depend on it", field="tweak_source"
        )
    if listed := sent.pop("templates", None):
        if len(listed) > 1 or sent.get("template", listed[0]) != listed[0]:
            raise InvalidArgument("a transformation must have exactly one template", field="templates")
        sent["template"] = listed[0]
    sent = {field: value for field, value in sent.items() if field in _PARAMETERS[kind] and field != "stores"}
    if before is None and kind != MASKING:
        sent["created"] = ctx.now
    after = Transformation(type=kind, **sent) if before is None else msgspec.structs.replace(before, **sent)
    if kind != TOKENIZATION:
        template = await template_of(view, after.template)
        if kind == FPE and not is_forced and before is not None and before.template != after.template:
            await safeguards.check_format(ctx, view, template)
    if len(after.masking_character[:1]) != 1:
        raise InvalidArgument("masking_character must be one character", field="masking_character")
    users = [name] if kind == FPE and before is not None else []
    async with safeguards.guard_encodings(ctx, view, users, is_forced=is_forced):
        save(view, path, msgspec.structs.replace(after, masking_character=after.masking_character[0]))
    if before is None and kind != MASKING:
        save(view, f"key/{name}", Key(secret=ctx.random_bytes(32), tweak=ctx.random_bytes(coding.TWEAK_BYTES)))
    return Response()
