"""Removes a person: disables their entity, and revokes what they hold in every cluster. See DESIGN.md."""
