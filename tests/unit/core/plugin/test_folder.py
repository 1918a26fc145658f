"""The checks that `Folder` applies to its subclasses."""

import pytest

from holdfast.core.plugin.folder import Folder


def test_subclass_that_hides_fields_in_an_unused_method_does_not_load() -> None:
    with pytest.raises(TypeError, match="rename it to to_response"):

        class Accounts(Folder):
            def shown(self, name, record):
                return {"name": name}
