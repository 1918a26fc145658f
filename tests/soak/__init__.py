"""`make soak`: checks that a cluster under steady load stops growing. See docs/development/soak.md."""
