"""Code that several audit devices share. Devices import this package, and never each other."""
