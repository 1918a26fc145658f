"""The replication checkers, on passing, failing and inconclusive histories."""

import pytest

from holdfast.chaos.checkers.contract import Evidence
from holdfast.chaos.checkers.replication import CopiedIsKept, DecryptsAfterRotations
from holdfast.chaos.clock import Clock
from holdfast.chaos.history import NEMESIS, History


def judge(there: list[str], unsent: list[str], *, copied: int = 2) -> bool | None:
    """Secrets a and b are written before the primary reports entry 2, and c afterwards."""
    history = History(None, Clock())

    def done(f: str, key: str = "", value: object = None, process: str = "client") -> None:
        history.complete(history.invoke(process, f, key=key), "ok", value=value)

    done("write", "a")
    done("write", "b")
    done("copied", value={"written": 2, "copied": 0})
    done("write", "c")
    done("copied", value={"written": 3, "copied": copied})
    done("list", "copied", there, "final-copies")
    done("list", "sys/replication/dr/unsent", unsent, "final-copies")
    return CopiedIsKept().check(history.entries, Evidence(None, {})).ok  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("there", "unsent", "copied", "ok"),
    [
        (["a", "b", "c"], [], 2, True),
        (["a", "b"], ["c"], 2, True),
        (["a", "b"], [], 2, False),  # c is nowhere
        (["a", "c"], ["b"], 2, False),  # b was reported as copied
        (["a", "b"], ["c"], 3, False),  # c was reported too
        (["a", "b", "c"], [], 0, None),  # nothing was ever copied
    ],
)
def test_replication_checker_verdicts(there: list[str], unsent: list[str], copied: int, ok: bool | None) -> None:
    assert judge(there, unsent, copied=copied) is ok


@pytest.mark.parametrize(
    ("there", "unsent", "ok"),
    [
        (["replicated"], ["after"], True),
        (["replicated", "unreported"], ["after"], True),
        (["replicated"], [], False),
        (["after"], [], False),
        (["after"], ["replicated"], False),
    ],
)
def test_only_unreported_writes_may_be_lost_with_the_primarys_disks(there, unsent, ok) -> None:
    history = History(None, Clock())

    def done(f: str, key: str = "", value: object = None, process: str = "client") -> None:
        history.complete(history.invoke(process, f, key=key), "ok", value=value)

    done("write", "replicated")
    done("copied", value={"written": 5, "copied": 5})
    done("write", "unreported")
    history.note(NEMESIS, "inject", value="older disks")
    done("write", "after")
    done("copied", value={"written": 3, "copied": 0})
    done("list", "copied", there, "final-copies")
    done("list", "sys/replication/dr/unsent", unsent, "final-copies")
    assert CopiedIsKept(disks_lost="older disks").check(history.entries, Evidence(None, {})).ok is ok


@pytest.mark.parametrize(
    ("rotated", "ready", "verify", "wrong", "ok"),
    [
        (["here", "elsewhere"], "ok", "ok", [], True),
        (["here", "here"], "ok", "ok", [], None),
        (["here", "elsewhere"], "fail", "ok", [], False),
        (["here", "elsewhere"], "ok", "fail", None, False),
        (["here", "elsewhere"], "ok", "ok", ["a"], False),
    ],
)
def test_key_rotation_checker_verdicts(
    rotated: list[str], ready: str, verify: str, wrong: object, ok: bool | None
) -> None:
    history = History(None, Clock())
    for site in rotated:
        history.complete(history.invoke("keys", "rotate", node=site), "ok")
    history.complete(history.invoke("final-copies", "ready"), ready)
    history.complete(history.invoke("final-copies", "verify"), verify, value=wrong)
    assert DecryptsAfterRotations().check(history.entries, Evidence(None, {})).ok is ok  # type: ignore[arg-type]
