# Steps of `.ci/run --all`, each as a job of its own. `cargo xtask --help` says what they do.
name: ci
on:
  push:
    branches: [main]
  pull_request:
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
permissions:
  contents: read
env:
  # It is half of the target folder, and only helps where files are edited.
  CARGO_INCREMENTAL: 0
  CARGO_TARGET_DIR: /home/runner/.cache/raftduck/target
  CARGO_TERM_COLOR: always
jobs:
  fmt:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
    - run: cargo xtask fmt
    - run: cargo xtask cycles
    - run: cargo xtask features
    - run: cargo xtask lint
  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
    # The tool alone comes from the action; the chore would have to compile it. What is checked is the same deny.toml.
    - uses: EmbarkStudios/cargo-deny-action@91bf2b620e09e18d6eb78b92e7861937469acedb # v2.0.17
      with:
        arguments: --workspace
  chores:
    name: ${{ matrix.chore }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        chore:
        - clippy
        - rustdoc
        - test
        - optimised
        - stress
        - combinations
        - privileged
        - surface
        - upgrade
        - random --seconds 120
        - simulate --test
        - fuzz --seconds 60
        - docs --check
        - console --check
        - promql
        - demo
        - tutorial
        - clients
        - drivers --short
        - backup
        - moved
        - http
    steps:
    # A runner's disk may have as little as 14 GB free, and stores refuse rows on one that is nearly full.
    - run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /opt/ghc /usr/local/.ghcup /usr/share/swift
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
    # One cache a chore: each compiles something else. All of them share 10 GB, so only main's are saved, and once for
    # each Cargo.lock: in a new checkout, cargo compiles the workspace anyway.
    - id: cache
      uses: actions/cache/restore@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
      with:
        path: |
          ~/.cache/raftduck
          ~/.cargo/registry
        key: ${{ matrix.chore }}-${{ runner.os }}-${{ hashFiles('**/Cargo.lock', 'node/duckdb/build/**', 'tests/fixtures/released/commit') }}
    # What the fuzz targets have found grows from run to run.
    - uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
      if: startsWith(matrix.chore, 'fuzz')
      with:
        path: ~/.cache/raftduck/fuzz/corpus
        key: corpora-${{ github.run_id }}
        restore-keys: corpora-
    # It installs psql and MinIO. The runner has Miniconda, Java and Maven.
    - name: Install micromamba
      if: startsWith(matrix.chore, 'drivers') || matrix.chore == 'backup' || matrix.chore == 'moved'
      run: |
        "$CONDA/bin/conda" create --yes --quiet --prefix "$RUNNER_TEMP/micromamba" \
          --override-channels --channel conda-forge micromamba=2
        echo "$RUNNER_TEMP/micromamba/bin" >>"$GITHUB_PATH"
    # The console's tests need the programs.
    - run: cargo xtask build
      if: startsWith(matrix.chore, 'console')
    - run: sudo --preserve-env env "PATH=$PATH" cargo xtask privileged
      if: matrix.chore == 'privileged'
    - run: cargo xtask ${{ matrix.chore }}
      if: matrix.chore != 'privileged'
    - uses: actions/cache/save@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
      if: github.ref == 'refs/heads/main' && steps.cache.outputs.cache-hit != 'true'
      with:
        path: |
          ~/.cache/raftduck
          ~/.cargo/registry
        key: ${{ steps.cache.outputs.cache-primary-key }}
  msrv:
    name: the oldest Rust that Cargo.toml names
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
    - run: |
        version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
        rustup toolchain install "$version" --profile minimal
        cargo "+$version" check --release --workspace --all-targets --locked
