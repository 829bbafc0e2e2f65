# Publishes the archives that CI has built and tested when a version tag is pushed, and then the image,
# the chart and the packages that contain them.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  test-packages:
    needs: ci
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, macos-15, macos-15-intel]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v6
        with:
          name: release
          path: dist/release
      - uses: oven-sh/setup-bun@v2
        with:
          bun-version-file: package.json
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 17
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          cache: false
      - name: Use GNU tar
        if: runner.os == 'macOS'
        run: brew install gnu-tar && echo "$(brew --prefix gnu-tar)/libexec/gnubin" >> "$GITHUB_PATH"
      - run: bun install --frozen-lockfile && bun test ./test/release/packages.long.test.ts

  publish:
    needs: test-packages
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v6
        with:
          name: release
          path: dist/release
      - name: Check the tag and extract the release notes
        id: notes
        run: |
          version=$(jq -r .version package.json)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "the tag is $GITHUB_REF_NAME, but package.json has version $version" >&2
            exit 1
          fi
          awk -v version="$version" '/^## / { found = $2 == version; next } found' CHANGELOG.md |
            sed -E "s|\]\(([^:)]*)\)|](/$GITHUB_REPOSITORY/blob/v$version/\1)|g" > "$RUNNER_TEMP/notes.md"
          test -s "$RUNNER_TEMP/notes.md"
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" dist/release/* --verify-tag \
            --title "Pyralog ${GITHUB_REF_NAME#v}" --notes-file "$RUNNER_TEMP/notes.md"

  image:
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      packages: write
    steps:
      - uses: actions/download-artifact@v6
        with:
          name: release
          path: dist/release
      - uses: docker/setup-qemu-action@v3
      - uses: docker/setup-buildx-action@v3
      - uses: azure/setup-helm@v4
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - name: Publish the image
        run: |
          docker buildx build --push --platform linux/amd64,linux/arm64 \
            --tag "ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}" dist/release
      - name: Package the chart for that image
        id: chart
        run: |
          tar xzf dist/release/*-linux-x64.tar.gz --strip-components 3 --wildcards '*/share/helm/pyralog'
          sed -i "s|^  repository: pyralog$|  repository: ghcr.io/${GITHUB_REPOSITORY,,}|" pyralog/values.yaml
          helm package pyralog
      - name: Publish the chart
        run: helm push pyralog-*.tgz "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"

  packages:
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    # One job per registry, so that a failed one can be repeated alone.
    strategy:
      fail-fast: false
      matrix:
        registry: [npm, pypi, maven]
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v6
        with:
          name: release
          path: dist/release
      - uses: oven-sh/setup-bun@v2
        with:
          bun-version-file: package.json
      - uses: actions/setup-node@v6
        with:
          node-version: 24
          registry-url: https://registry.npmjs.org
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 17
      - run: bun install --frozen-lockfile && bun run packages
      # The main package goes last, so that its dependencies exist once it can be installed.
      - if: matrix.registry == 'npm'
        env:
          NODE_AUTH_TOKEN: ${{ secrets.NPM_TOKEN }}
        run: |
          for package in ./dist/packages/npm/pyralog-[a-z]*.tgz ./dist/packages/npm/pyralog-[0-9]*.tgz; do
            npm publish "$package"
          done
      - if: matrix.registry == 'pypi'
        uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: dist/packages/pypi
      - if: matrix.registry == 'maven'
        env:
          TOKEN: ${{ secrets.MAVEN_CENTRAL_TOKEN }}
          SIGNING_KEY: ${{ secrets.MAVEN_SIGNING_KEY }}
        shell: bash
        working-directory: dist/packages/maven
        run: |
          gpg --batch --import <<< "$SIGNING_KEY"
          for file in io/pyralog/*/*/*.{jar,pom}; do
            gpg --batch --armor --detach-sign "$file"
          done
          zip -q -0 -r bundle.zip io
          central() {
            curl --silent --show-error --fail --request POST --header "Authorization: Bearer $TOKEN" \
              "https://central.sonatype.com/api/v1/publisher/$1" "${@:2}"
          }
          id=$(central "upload?publishingType=AUTOMATIC" --form bundle=@bundle.zip)
          while sleep 15; do
            status=$(central "status?id=$id")
            echo "$status"
            case $(jq -r .deploymentState <<< "$status") in
              PUBLISHING | PUBLISHED) break ;;
              FAILED) exit 1 ;;
            esac
          done
