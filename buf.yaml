version: v2
modules:
  - path: src
lint:
  use:
    - STANDARD
  except:
    # The wire package is holdfast.v1; its files live in the Python package holdfast.proto.v1.
    - PACKAGE_DIRECTORY_MATCH
breaking:
  use:
    - FILE
  except:
    # Releases up to 0.4.0 have no go_package. Their Go users set the import path themselves, which overrides it.
    # tests/unit/project/test_example_files.py keeps the value from changing.
    - FILE_SAME_GO_PACKAGE
