"""The translator interface. A translator is a generator function that takes a `Scope` and yields `Step`s.

A translator never contacts the cluster. It runs twice, first without sending anything, so it must not keep state
outside its scope. Every step must be idempotent, because an interrupted import is repeated from the start.

    def translate(scope: Scope) -> Iterator[Step]:
        scope.records.ignore("cache/")
        for name in scope.records.names("role/"):
            with scope.translating("example role", name):
                role = scope.fields(f"role/{name}", "roles/*").ignore("name").finish()
                yield scope.step("example role", name, f"roles/{name}", role)
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any, Literal

from holdfast.client.migration import rules
from holdfast.client.migration.snapshot.errors import DECODING_ERRORS, Unsupported, describe_decoding_error
from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.layout import Mount, Namespace
from holdfast.client.migration.snapshot.records import Records
from holdfast.client.migration.snapshot.report import Report, Severity
from holdfast.common import json_codec
from holdfast.common.migration.version_table import absent_values

BATCH_ITEMS_MAX = 100
BATCH_BYTES_MAX = 384 * 1024
"""The maximum JSON size of the items of one request. A single item may exceed it."""

_DESCRIBED_KINDS = ("mount", "OIDC scope", "auth role", "token")
"""The kinds that have a description or a display name."""


@dataclass(frozen=True)
class Step:
    """One request to the cluster. Create it with `Scope.step` or `Scope.batches`.

    kind: what the report calls the object, in the singular, such as "pki role".
    names: the full name of the object, or of each item of a batch.
    path: the full API path, including the namespace.
    batch_field: the parameter that lists a batch's items. A rejected batch is split to find the invalid items.
    concurrent: the step may overlap with adjacent concurrent steps of the same kind.
    restriction: the step restricts access, so its rejection is reported as a withheld restriction.
    fallback: the steps to send if this step is rejected. If one of them is rejected too, the import stops.
    required: nothing can be disabled in place of this step, so its rejection stops the import.
    requires: the kind of earlier steps whose rejections explain that of this required step.
    counted: the step adds to the number of imported objects. False for a further step on the same object.
    """

    kind: str
    names: Sequence[str]
    path: str
    data: Mapping[str, Any] = field(repr=False)
    operation: Literal["write", "patch", "delete"] = "write"
    batch_field: str = ""
    concurrent: bool = False
    restriction: bool = False
    fallback: Sequence[Step] = ()
    required: bool = False
    requires: str = ""
    counted: bool = True


@dataclass(frozen=True)
class Scope:
    """What a translator works on: a namespace, or a mount in a namespace.

    API paths and object names are relative to the scope, and so is `records`.

    namespaces: all namespaces, the root namespace first.
    now: when the import started.
    shared: state that translators pass to later translators, under a key of their choice.
    """

    namespace: Namespace
    namespaces: Sequence[Namespace] = field(repr=False)
    report: Report = field(repr=False)
    now: datetime
    shared: dict[str, Any] = field(repr=False)
    _mount: Mount | None = None

    @property
    def mount(self) -> Mount:
        """The mount of a mount's scope."""
        assert self._mount is not None
        return self._mount

    @property
    def records(self) -> Records:
        """The records of the mount, or else of the namespace."""
        return (self._mount or self.namespace).records

    @property
    def path(self) -> str:
        """The prefix of the scope's API paths and object names, such as "team/auth/userpass/"."""
        return self.namespace.path + (self._mount.api_path if self._mount else "")

    def for_mount(self, mount: Mount | None) -> Scope:
        """Return the scope of a mount in this namespace, or of the namespace itself for None."""
        return replace(self, _mount=mount)

    def for_namespace(self, namespace: Namespace) -> Scope:
        """Return the scope of another namespace."""
        return replace(self, namespace=namespace, _mount=None)

    def fields(self, record: str | Mapping[str, Any], path: str) -> Fields:
        """Return the fields of a record, or of the record with this name, with the declared parameters of an API path.

        path: has "*" for the object's name. An import path has the parameters of the public path that it replaces.
        """
        mount = "" if self._mount is None else f"{'auth/' if self._mount.table == 'auth' else ''}{self._mount.type}/"
        stored = self.records.json(record) if isinstance(record, str) else record
        route = mount + path.removeprefix("import/")
        return rules.object_fields(route, stored, is_stored=True).fill(absent_values(route, self.report.version))

    def step(self, kind: str, name: str, path: str, data: Mapping[str, Any] | None = None, **options: Any) -> Step:
        """Return a step for one object. `options` are further fields of `Step`."""
        if data and kind in _DESCRIBED_KINDS:
            data = rules.shorten_cosmetic(kind, self.path + name, data, self.report.add)
        return Step(kind, (self.path + name,), self.path + path, data or {}, **options)

    def batches(
        self,
        kind: str,
        path: str,
        batch_field: str,
        items: Iterable[tuple[str, Any]],
        *,
        items_max: int = BATCH_ITEMS_MAX,
        data: Mapping[str, Any] | None = None,
        **options: Any,
    ) -> Iterator[Step]:
        """Yield steps that send `items`, each a name and a value, as lists in the parameter `batch_field`.

        data: parameters that every request has besides the list.
        options: further fields of `Step`. The steps are concurrent unless `concurrent=False` is passed.
        """
        prefix = self.path
        template = Step(kind, (), prefix + path, {}, batch_field=batch_field, **{"concurrent": True, **options})
        names: list[str] = []
        values: list[Any] = []
        size = 0
        for name, value in items:
            if kind in _DESCRIBED_KINDS:
                value = rules.shorten_cosmetic(kind, prefix + name, value, self.report.add)
            length = len(json_codec.dumps(value).encode(errors="surrogatepass"))
            if values and (len(values) == items_max or size + length > BATCH_BYTES_MAX):
                yield replace(template, names=names, data={**(data or {}), batch_field: values})
                names, values, size = [], [], 0
            names.append(prefix + name)
            values.append(value)
            size += length
        if values:
            yield replace(template, names=names, data={**(data or {}), batch_field: values})

    @contextmanager
    def translating(self, kind: str, name: str, *, restriction: bool = False) -> Iterator[None]:
        """Report an object, and continue after the block, if the block raises Unsupported or cannot decode a record.

        Outside such a block, these errors stop the import before anything is sent.

        restriction: the object restricts access, so report it as withheld even if it is merely malformed.
        """
        try:
            yield
        except Unsupported as error:
            self.withhold(kind, name, str(error))
        except DECODING_ERRORS as error:
            (self.withhold if restriction else self.leave_out)(kind, name, describe_decoding_error(error))

    def note(self, kind: str, name: str, text: str) -> None:
        """Tell the operator something that does not affect the exit code."""
        self.report.add(Severity.NOTE, kind, self.path + name, text)

    def leave_out(self, kind: str, name: str, reason: str) -> None:
        """Report an object that is not imported."""
        self.report.add(Severity.LEFT_OUT, kind, self.path + name, reason)

    def withhold(self, kind: str, name: str, reason: str) -> None:
        """Report a restriction that cannot be imported, or an object that is left out or disabled because of one."""
        self.report.add(Severity.WITHHELD, kind, self.path + name, reason)

    def has_failed(self, kind: str, name: str) -> bool:
        """Return whether an object was left out, withheld or rejected by the cluster.

        The result of a sequential step is known when its `yield` returns. The result of a concurrent step is known
        after a step of another kind, a sequential step, or the end of the stage.
        """
        return self.report.has_failed(kind, self.path + name)


Translator = Callable[[Scope], Iterable[Step]]
