name: ci
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    name: PostgreSQL ${{ matrix.postgresql }}
    runs-on: ubuntu-latest
    container: # the system whose packages .ci/install names
      image: node:20-bookworm
      options: --init --shm-size 2g
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        postgresql: [15, 18]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # `make test/upgrade` builds the last release
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
          cache-dependency-path: "**/go.sum"
      # For actionlint, and for the versions of PostgreSQL that Debian lacks.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run
        env:
          OUTBOX_PG_VERSION: ${{ matrix.postgresql }}
