name: ci
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  check:
    name: PostgreSQL ${{ matrix.postgresql }}
    runs-on: ubuntu-latest
    container: # the system whose packages .ci/install names
      image: node:26-bookworm
      options: --init --shm-size 2g
    timeout-minutes: 45 # with empty caches, and the installation
    strategy:
      fail-fast: false
      matrix:
        postgresql: [15, 18]
    steps:
      - uses: actions/checkout@v5
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache-dependency-path: "**/go.sum"
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      # For actionlint, and for the versions of PostgreSQL that Debian lacks.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run
        env:
          OUTBOX_PG_VERSION: ${{ matrix.postgresql }}
