"""Code that the built-in plug-ins share. Not part of the released plug-in contract."""
