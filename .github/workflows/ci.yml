name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call: # A release waits for these jobs.

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        include:
          # .ci/run builds golangci-lint itself. Without root, it skips the tests that need root.
          - name: tests
            command: sudo env "PATH=$PATH" "HOME=$HOME" .ci/run
          - name: slow tests
            command: sudo env "PATH=$PATH" "HOME=$HOME" "TEST_SEED=$(.ci/seed)" .ci/long slow slow-programs slow-nested
          - name: slow tests of the core
            command: sudo env "PATH=$PATH" "HOME=$HOME" "TEST_SEED=$(.ci/seed)" .ci/long slow-core
          - name: nested modules
            command: .ci/long modules
          - name: vet and workflows
            command: .ci/long vet
          - name: vulnerabilities
            command: REQUIRE_VULNDB=1 make vuln
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # TestUpgrade builds the previous release.
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version: 1.27.x
          check-latest: true
          cache-dependency-path: "**/go.sum"
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3 # ruff and shellcheck come from conda-forge.
      - run: ${{ matrix.command }}

  platform:
    name: ${{ matrix.os }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        include:
          - os: macos-15
            packages: ./cmd/tests/platform ./cmd/internal/supervise/runner ./dmutex/internal/statedir
          - os: windows-2025
            packages: ./...
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version: 1.27.x
          check-latest: true
      - run: go test -tags full -p 1 -timeout 30m ${{ matrix.packages }}
      - run: go test -C cmd/dmutex-failover -tags full
