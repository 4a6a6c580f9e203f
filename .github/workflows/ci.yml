name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    env:
      NIGHTLY: ${{ github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' }}
    # The tests fetch Debian 12's PostgreSQL 15. Some need io_uring, mounts and network namespaces.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Let git read a checkout that the runner's user owns
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Install micromamba, for PostgreSQL 18, SeaweedFS and cargo-deny
        uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/redoubt
            /usr/local/cargo/registry
          key: rust-1.100-${{ github.event_name }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'tools/*') }}
      - run: .ci/run
        if: env.NIGHTLY != 'true'
      - name: All tests, with the build that users get
        run: make --keep-going lint test test-all advisories PROFILE=release
        if: env.NIGHTLY == 'true'
      - run: make package PGO=${{ github.ref_type == 'tag' && 1 || 0 }}
        if: github.event_name != 'pull_request'
      - uses: actions/upload-artifact@v4
        if: github.event_name != 'pull_request'
        with:
          name: packages
          path: dist
          if-no-files-found: error
