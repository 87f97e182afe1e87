# Builds the files of a release for a tag such as v0.5.0, and attaches them to a draft. A maintainer publishes the draft.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    # The other systems are only type-checked, so they must not hold up the release for Linux on x86-64.
    continue-on-error: ${{ matrix.runner != 'ubuntu-24.04' }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: |
          grep -Fqx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml ||
            { echo "error: the tag $GITHUB_REF_NAME does not name the version in Cargo.toml"; exit 1; }
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install --no-self-update

      - if: runner.os == 'Linux'
        uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - if: runner.os == 'Linux'
        name: Build and test the tarball, the packages and the image
        run: |
          sudo apt-get update -qq
          packaging/release --out "$RUNNER_TEMP/dist"
          tests/packages/run.sh --gate --release "$RUNNER_TEMP/dist"

      - if: runner.os == 'macOS'
        name: Build the tarball
        run: packaging/release-macos "$RUNNER_TEMP/dist"

      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.runner }}
          # The next job writes one file of checksums for all systems.
          path: ${{ runner.temp }}/dist/millstream*
          if-no-files-found: error

  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          merge-multiple: true
      - name: Attach the files to a draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum -- millstream* > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Millstream ${GITHUB_REF_NAME#v}" \
            --notes "See CHANGELOG.md, and docs/guides/upgrading.md before you upgrade." millstream* SHA256SUMS
