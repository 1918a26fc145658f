"""The one layer through which auth methods, secrets engines and rotators call other servers."""
