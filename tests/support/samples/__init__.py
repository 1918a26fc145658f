"""Sample requests for the conformance kit."""
