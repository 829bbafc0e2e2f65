# Tests every change, builds the release archives, and runs each Linux archive on its own platform.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The system tests install Debian packages, create namespaces and mount loop devices.
    container:
      image: node:26-bookworm
      options: --privileged --init
      volumes:
        - /dev:/dev
        - /mnt/tmp:/tmp
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Prepare the container
        run: |
          chmod 1777 /tmp
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          apt-get install -y --no-install-recommends python3-pip python3-venv
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - run: .ci/run
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: test-logs
          path: .cache/test
          include-hidden-files: true

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: oven-sh/setup-bun@v2
        with:
          bun-version-file: package.json
      - run: bun run release
      - uses: actions/upload-artifact@v6
        with:
          name: release
          path: dist/release
          compression-level: 0
          retention-days: 7
          if-no-files-found: error

  smoke:
    name: smoke (${{ matrix.target }})
    needs: build
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 15
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: linux-x64, runner: ubuntu-24.04 }
          - { target: linux-arm64, runner: ubuntu-24.04-arm }
          - { target: linux-x64-musl, runner: ubuntu-24.04 }
          - { target: linux-arm64-musl, runner: ubuntu-24.04-arm }
    env:
      TARGET: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: release
          path: dist/release
      - name: Run on the host
        if: ${{ !endsWith(matrix.target, '-musl') }}
        run: release/smoke.sh dist/release/*-"$TARGET".tar.gz
      # JavaScript actions cannot run in an Alpine job container on arm64.
      - name: Run on Alpine
        if: endsWith(matrix.target, '-musl')
        run: |
          docker run --rm --env TARGET --volume "$PWD:/src:ro" --workdir /src alpine:3.22 \
            sh -c 'apk add libstdc++ && release/smoke.sh dist/release/*-"$TARGET".tar.gz'
