"""A project's environments: the file that names them, their layers, and the variables that these become."""
