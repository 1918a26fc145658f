"""`holdfast agent`: logs in and renews its token, renders secrets to files, and runs a program with them."""
