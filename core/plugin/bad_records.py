"""What a plugin raises for a stored record that it cannot use. The request fails, and the record is reported."""

from holdfast.storage.bad_records import BadRecord, MissingRecord, NewerRecord, UndecodableRecord, undecodable
from holdfast.storage.inconsistency import isolated

__all__ = ["BadRecord", "MissingRecord", "NewerRecord", "UndecodableRecord", "isolated", "undecodable"]
