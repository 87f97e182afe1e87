# Runs the gate for each change, and the full run once a week or on request. The jobs are those of .ci/run and .ci/full.
name: checks

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
    inputs:
      jobs:
        description: Jobs of .ci/full, such as "upgrade connectors-*". Leave it empty for all.
        type: string

permissions:
  contents: read

concurrency:
  group: checks-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    env:
      IS_FULL: ${{ github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' }}
    steps:
      - uses: actions/checkout@v6
        with:
          # The test of upgrades builds the last release.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: "25"
      - uses: actions/setup-node@v6
        with:
          node-version: "26"
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cargo/registry
            ~/.cache/millstream-ci/target
          key: checks-${{ runner.arch }}-${{ hashFiles('rust-toolchain.toml', 'Cargo.lock') }}

      - name: .ci/run
        if: env.IS_FULL == 'false'
        run: .ci/run

      - name: .ci/full
        if: env.IS_FULL == 'true'
        env:
          JOBS: ${{ inputs.jobs }}
          MILLSTREAM_CI_ADVISORIES: "1"
        run: |
          read -r -a jobs <<< "$JOBS"
          .ci/full --keep-going "${jobs[@]}"
