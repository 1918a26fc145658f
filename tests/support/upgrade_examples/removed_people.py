"""Examples of removed people."""

OBJECTS = {
    "identity/entity/name/left": {},
    "identity/entity/name/suspended": {"disabled": True},
    "sys/person-removal/start": {"person": "left"},
}
AFFECTED = {"removed people": ["identity/entity/name/left"]}
