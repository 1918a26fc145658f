"""History export for Jepsen and Porcupine."""

import re
from pathlib import Path

from holdfast.chaos.export import jepsen, porcupine
from holdfast.chaos.history import Entry


def history() -> list[Entry]:
    told = [
        ("a", "invoke", "write", None, "k", "x", None), ("a", "ok", "write", 0, "k", "x", 1),
        ("a", "invoke", "cas", None, "k", "y", 1), ("b", "invoke", "read", None, "k", None, None),
        ("a", "ok", "cas", 2, "k", "y", 2), ("b", "ok", "read", 3, "k", "y", 2),
        ("a", "invoke", "write", None, "k", "z", None), ("a", "info", "write", 6, "k", "z", None),
        ("a", "invoke", "cas", None, "k", "w", 1), ("a", "fail", "cas", 8, "k", "w", None),
        ("a", "invoke", "cas", None, "k", "v", 7), ("a", "fail", "cas", 10, "k", "v", None),
        ("nemesis", "info", "inject", None, "", "isolate leader", None),
    ]  # fmt: skip
    return [
        Entry(index=i, time_ns=i * 10, wall_s=0, process=p, type=t, f=f, op=op, key=key, value=value, version=version)  # type: ignore[arg-type]
        for i, (p, t, f, op, key, value, version) in enumerate(told)
    ]


def test_jepsen_export_has_each_operation_once_and_maps_versions_to_values() -> None:
    lines = jepsen(history()).splitlines()
    assert lines[0] == '{:index 0, :time 0, :type :invoke, :process 0, :f :write, :value ["k" "x"]}'
    assert '{:index 2, :time 20, :type :invoke, :process 0, :f :cas, :value ["k" ["x" "y"]]}' in lines
    assert '{:index 5, :time 50, :type :ok, :process 1, :f :read, :value ["k" "y"]}' in lines
    assert lines[-1] == '{:index 9, :time 60, :type :info, :process 0, :f :write, :value ["k" "z"]}'
    assert sum(":type :invoke" in line for line in lines) == 5, "a CAS on a version that nobody saw is left out"
    failed = [line for line in lines if ":fail" in line]
    assert failed == ['{:index 8, :time 90, :type :fail, :process 2, :f :cas, :value ["k" ["x" "w"]]}']


def test_porcupine_export_matches_its_parser(tmp_path: Path) -> None:
    [file] = porcupine(history(), tmp_path)
    forms = (
        r":(invoke|ok)\t:read\t(nil|\d+)",
        r":(invoke|ok|fail)\t:write\t\d+",
        r":(invoke|ok|fail)\t:cas\t\[\d+ \d+\]",
        r":info\t:(read|write|cas)\t:timed-out",
    )
    lines = file.read_text().splitlines()
    assert len(lines) == 10
    for line in lines:
        assert re.fullmatch(rf"INFO  jepsen\.util - \d+\t(?:{'|'.join(forms)})", line), line
