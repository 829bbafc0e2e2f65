# Publishes the archives that CI has built and tested, when a version tag is pushed.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  publish:
    needs: ci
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
