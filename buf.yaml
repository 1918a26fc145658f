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
