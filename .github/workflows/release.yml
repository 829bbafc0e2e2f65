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
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: release
          path: dist/release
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
      - uses: actions/download-artifact@v7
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
      - uses: actions/download-artifact@v7
        with:
          name: release
          path: dist/release
      - uses: docker/setup-qemu-action@v4
      - uses: docker/setup-buildx-action@v4
      - uses: azure/setup-helm@v5
      - uses: docker/login-action@v4
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - name: Publish the image
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          docker buildx build --push --platform linux/amd64,linux/arm64 \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
            --tag "$image:${GITHUB_REF_NAME#v}" --tag "$image:latest" dist/release
      - name: Package the chart for that image
        id: chart
        run: |
          tar xzf dist/release/*-linux-x64.tar.gz --strip-components 3 --wildcards '*/share/helm/pyralog'
          sed -i "s|^  repository: pyralog$|  repository: ghcr.io/${GITHUB_REPOSITORY,,}|" pyralog/values.yaml
          helm package pyralog
      - name: Publish the chart
        run: helm push pyralog-*.tgz "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"

  # The condition of a job cannot read secrets, so this job finds the registries that are set up.
  registries:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.secrets.outputs.names }}
    steps:
      - id: secrets
        env:
          NPM_TRUSTED_PUBLISHING: ${{ vars.NPM_TRUSTED_PUBLISHING }}
          PYPI_TOKEN: ${{ secrets.PYPI_TOKEN }}
          MAVEN_CENTRAL_TOKEN: ${{ secrets.MAVEN_CENTRAL_TOKEN }}
          MAVEN_SIGNING_KEY: ${{ secrets.MAVEN_SIGNING_KEY }}
        run: |
          names=()
          check() {
            for secret in "${@:2}"; do
              [ -z "${!secret}" ] || continue
              echo "::notice::Skipped publishing to $1, because $secret is not set. See release/README.md."
              return
            done
            names+=("$1")
          }
          check npm NPM_TRUSTED_PUBLISHING
          check pypi PYPI_TOKEN
          check maven MAVEN_CENTRAL_TOKEN MAVEN_SIGNING_KEY
          echo "names=$(jq -cn '$ARGS.positional' --args "${names[@]}")" >> "$GITHUB_OUTPUT"

  packages:
    needs: [publish, registries]
    if: needs.registries.outputs.names != '[]'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    # npm exchanges the token of this run for one that may publish a package.
    permissions:
      contents: read
      id-token: write
    # One job per registry, so that a failed one can be repeated alone.
    strategy:
      fail-fast: false
      matrix:
        registry: ${{ fromJSON(needs.registries.outputs.names) }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: release
          path: dist/release
      - uses: oven-sh/setup-bun@v2
        with:
          bun-version-file: package.json
      - uses: actions/setup-node@v6
        with:
          node-version: 26
          registry-url: https://registry.npmjs.org
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - run: bun install --frozen-lockfile && bun run packages
      # The main package goes last, so that its dependencies exist once it can be installed. A repeated
      # job leaves out the packages that the registry already has.
      - if: matrix.registry == 'npm'
        run: |
          for package in ./dist/packages/npm/pyralog-[a-z]*.tgz ./dist/packages/npm/pyralog-[0-9]*.tgz; do
            name=$(tar xzOf "$package" package/package.json | jq -r .name)
            [ -n "$(npm view "$name@${GITHUB_REF_NAME#v}" version 2> /dev/null)" ] || npm publish "$package"
          done
      - if: matrix.registry == 'pypi'
        uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: dist/packages/pypi
          password: ${{ secrets.PYPI_TOKEN }}
          skip-existing: true
          attestations: false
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
