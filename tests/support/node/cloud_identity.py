"""Sets `cloud_identity_namespaces` for the nodes that run in the test's process."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import patch

from holdfast.core.namespaces import cloud_identity


@contextmanager
def cloud_identity_for(*namespaces: str) -> Iterator[None]:
    with patch.dict(os.environ):
        cloud_identity.export(namespaces)
        yield
