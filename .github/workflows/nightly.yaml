name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  govulncheck: # not a part of .ci/full, because its result changes without a change of ours
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true # or it would report what the standard library has already fixed
          cache-dependency-path: "**/go.sum"
      - run: make vuln

  macos:
    runs-on: macos-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache-dependency-path: "**/go.sum"
      - run: brew install postgresql@18
      - run: make demo
      - run: make test

  image:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - run: docker build -f deploy/Dockerfile --build-arg VERSION="$(git describe --always)" -t outbox .
      - run: docker run --rm outbox version

  list:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        run: echo "parts=$(.ci/full --list | jq --raw-input --null-input --compact-output '[inputs]')" >> "$GITHUB_OUTPUT"

  full:
    name: ${{ matrix.part }}, PostgreSQL ${{ matrix.postgresql }}
    needs: list
    runs-on: ubuntu-latest
    container: # the system whose packages .ci/install names
      image: node:26-bookworm
      options: --init --shm-size 2g
    timeout-minutes: 90 # with empty caches, the installation, and the sizes below
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
        postgresql: [15]
        include: # the part versions has run the other tests of the schema on 18
          - { part: frameworks, postgresql: 18 }
          - { part: migrators, postgresql: 18 }
          - { part: upgrade, postgresql: 18 }
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the parts upgrade and install build past releases
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache-dependency-path: "**/go.sum"
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      # For actionlint, and for the versions of PostgreSQL and the brokers that Debian lacks.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/full ${{ matrix.part }}
        env:
          FAULT: 60s
          FUZZ: 30s
          HISTORIES: 500
          KAFKA: 3.9.1 4.4.0
          OUTBOX_PG_VERSION: ${{ matrix.postgresql }}
          SEEDS: new
          STRESS: 5m
