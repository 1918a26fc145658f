"""The examples that Hypothesis generates in CI do not depend on the product's source."""

from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.internal.conjecture import providers

from holdfast.proto import errors


def test_deterministic_test_reads_no_constants_from_its_imports(monkeypatch) -> None:
    """The setup replaces private functions, which a new release of Hypothesis may bypass."""
    searched = []
    for search in ("constants_from_imports", "constants_from_module"):
        monkeypatch.setattr(providers, search, lambda modules: searched.append(modules) or providers._EMPTY_CONSTANTS)

    @settings(derandomize=True, max_examples=100)
    @given(st.text())
    def check(text: str) -> None:
        assert isinstance(errors.NotFound(text), errors.HoldfastError)

    check()
    assert not searched
