name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions: {}

jobs:
  tests:
    uses: ./.github/workflows/ci.yml
    permissions:
      contents: read

  # This job runs the code of the repository and of its dependencies, so it cannot write.
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # The script checks the tags of the adapters.
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version: 1.27.x
          check-latest: true
          cache: false # A release uses nothing that another run has built.
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: sudo apt-get update && sudo apt-get install -y python3-build python3-setuptools python3-wheel
      - run: REQUIRE_VULNDB=1 make vuln
      - run: .ci/release "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist
          if-no-files-found: error

  # The image is pushed before the release exists, so no published chart names a missing image.
  image:
    needs: [tests, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # Go takes the version from the tag.
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version: 1.27.x
          check-latest: true
          cache: false
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist
      - uses: docker/login-action@v4
        with:
          username: ${{ secrets.REGISTRY_USER }}
          password: ${{ secrets.REGISTRY_TOKEN }}
      - run: make push IMAGE="$(cat dist/image.txt)"

  publish:
    needs: image
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: |
          gh release create "$GITHUB_REF_NAME" --verify-tag --prerelease="$PRERELEASE" \
            --title "dmutex $GITHUB_REF_NAME" --notes-file notes.md dmutex[_-]* checksums.txt
