# Audits the dependencies, and runs the jobs of the long tier that passed least recently.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: oven-sh/setup-bun@v2
        with:
          bun-version-file: package.json
      - run: bun audit

  long:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The tests install Debian packages, create namespaces and cgroups, and mount loop devices.
    container:
      image: node:26-bookworm
      options: --privileged --init --cgroupns=host
      volumes:
        - /dev:/dev
        - /mnt/tmp:/tmp
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The upgrade test builds the previous release.
          fetch-depth: 0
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
      - uses: oven-sh/setup-bun@v2
        with:
          bun-version-file: package.json
      # Each night continues with the jobs that the previous night did not reach.
      - uses: actions/cache@v5
        with:
          path: test/runner/passes.json
          key: soak-${{ github.run_id }}
          restore-keys: soak-
      # This runner has cgroup v2. The skipped suites need v1, or have only ever run with it.
      - run: >-
          bun run soak --minutes 270
          --skip long-cpu-quota --skip kubernetes --skip bench
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: test-logs
          path: .cache/test
          include-hidden-files: true
