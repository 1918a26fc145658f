"""Examples for the checks of `client/upgrade/changes/`, in a module with the name of each subject.

`OBJECTS` maps paths to what is written there, in order. It has an affected object for each check, and a similar one
that is not. `AFFECTED` maps each check's area to its findings. Both are relative to a namespace of the subject's name.
A check that needs other steps has its own test, and an empty list here.
"""

import importlib
import pkgutil

EXAMPLES = {name: importlib.import_module(f"{__name__}.{name}") for _, name, _ in pkgutil.iter_modules(__path__)}


def write_examples(client) -> None:
    for subject, example in EXAMPLES.items():
        client.logical.write(f"sys/namespaces/{subject}", {})
        for path, data in example.OBJECTS.items():
            client.logical.write(f"{subject}/{path}", data)
