"""Code that several auth methods share."""
