name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions: {}

concurrency: release-${{ github.ref }}

jobs:
  # This job runs the dependencies' code, so it can neither publish nor sign.
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    permissions:
      contents: read
    container:
      # debootstrap, buildah and the emulation of arm64 create mounts.
      image: buildpack-deps:bookworm
      options: --privileged --init
    env:
      IMAGES: amd64 arm64
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Install Python from conda-forge, because Debian's is too old
        run: |
          version=$(cat .python-version)
          micromamba create -q -y -p /opt/python --override-channels -c conda-forge "python=$version"
          ln -s "/opt/python/bin/python$version" /usr/local/bin/
      - uses: actions/setup-go@v6
        with:
          go-version-file: packaging/linux/nfpm/go.mod
          cache: false
      - name: Install the build tools
        run: apt-get update -qq && apt-get install -y -qq --no-install-recommends buildah debootstrap procps python3 rpm
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - name: Build the release, if the tag matches the version
        run: make dist
        env:
          TAG: ${{ github.ref_name }}
      - run: make test-dist
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist
          if-no-files-found: error
          compression-level: 0

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write # creates the release
      id-token: write # signs the provenance
      attestations: write # stores it
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist
      - run: sha256sum --check --strict SHA256SUMS
        working-directory: dist
      - uses: actions/attest-build-provenance@v3
        with:
          subject-path: dist/*
      - name: Create the release
        run: >-
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --title "Holdfast ${GITHUB_REF_NAME#v}"
          --prerelease="$([[ $GITHUB_REF_NAME =~ (a|b|rc|dev)[0-9] ]] && echo true || echo false)"
          --notes "See the [change log]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
