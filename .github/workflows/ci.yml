# Runs all checks and tests. Any machine can repeat them with `make lint` and `make test-all`.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: ${{ matrix.command }} on ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04]
        command: [make lint, make test, make test-rest, cargo test --locked]
        include:
          - runner: ubuntu-24.04-arm
            command: make test
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@v5
        with:
          # The tests of upgrades build earlier commits.
          fetch-depth: 0
          persist-credentials: false
      - run: rustup default 1.95.0 && rustup component add clippy rustfmt
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ strategy.job-index }}-${{ hashFiles('deploy/build/*.sh', 'tests/external/downloads/*.sh') }}
          cache-directories: ~/.cache/corral
      - run: echo "CORRAL_CACHE=$HOME/.cache/corral" >>"$GITHUB_ENV"
      # Ubuntu denies ordinary users the user namespaces that some of these tests need.
      - if: matrix.command == 'make test-rest'
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: ${{ matrix.command }}
