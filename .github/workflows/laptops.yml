# Tests on macOS and Windows. This is a workflow of its own, so that a failure or a missing runner here
# cannot hold up a release. Builds are reproducible, so these archives equal the published ones.
name: macOS and Windows

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: laptops-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  readme:
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, macos-15-intel]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - name: Start a node
        id: start
        run: |
          set -m
          npx -y bun@1.5.0 start > start.log 2>&1 &
          node=$!
          trap 'cat start.log; kill -INT -- "-$node" || true' EXIT
          until grep -q ready start.log; do
            kill -0 "$node"
            sleep 1
          done
          curl --fail --json '{"value":{"amount":12.5}}' localhost:8080/v1/topics/payments/records
          curl --fail localhost:8080/v1/topics/payments/records | grep amount
      - run: npx -y bun@1.5.0 run build && dist/pyralog --version
      - run: npx -y bun@1.5.0 run test
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: test-logs-${{ matrix.runner }}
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
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - run: bun run release darwin-x64 darwin-arm64 windows-x64 && bun run packages
      - uses: actions/upload-artifact@v6
        with:
          name: dist
          path: dist
          compression-level: 0
          retention-days: 7
          if-no-files-found: error

  macos:
    name: smoke (${{ matrix.target }})
    needs: build
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: darwin-x64, runner: macos-15-intel }
          - { target: darwin-arm64, runner: macos-15 }
    env:
      TARGET: ${{ matrix.target }}
      PACKAGES: ${{ github.workspace }}/dist/packages
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: dist
          path: dist
      - run: release/smoke.sh dist/release/*-"$TARGET".tar.gz
      - uses: oven-sh/setup-bun@v2
        with:
          bun-version-file: package.json
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - run: bun install --frozen-lockfile && bun test ./test/release/packages.long.test.ts

  # The same programs run under Wine in the long tier. Only this job shows how NTFS treats them.
  windows:
    name: smoke (windows-x64)
    needs: build
    runs-on: windows-2025
    timeout-minutes: 30
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: dist
          path: dist
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - name: Install the archive and the packages
        run: |
          mkdir project && cd project
          cp ../test/release/windows/programs/* .
          tar xzf ../dist/release/*-windows-x64.tar.gz --strip-components 1
          echo '{}' > package.json
          npm install ../dist/packages/npm/pyralog-{[0-9],client-,windows-x64-}*.tgz
          python -m pip install --no-index --find-links ../dist/packages/pypi pyralog
          cp ../dist/packages/maven/io/pyralog/pyralog/*/*[0-9].jar .
      - name: Run them
        working-directory: project
        run: |
          node kills.mjs
          node dev.mjs
          node test_cluster.mjs
          python test_cluster.py
          PYRALOG_URL=../dist/release java -cp '*;' TestCluster.java
