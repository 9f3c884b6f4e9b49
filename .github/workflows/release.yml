# A tag vX.Y.Z makes a draft release with archives, Debian packages, the chart, bills of materials and checksums. It pushes
# the image and the chart to GitHub's registry.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  # For `narthex --version`. In a container, git refuses the checkout, which belongs to another user.
  NARTHEX_COMMIT: ${{ github.sha }}

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - name: The tag is the version of the program and the chart, and the changelog has a section for it
        run: |
          grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -xF "version: ${GITHUB_REF_NAME#v}" deploy/helm/Chart.yaml
          grep -xF "## ${GITHUB_REF_NAME#v}" CHANGELOG.md

  linux:
    needs: version
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    # The oldest supported libc.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
      - run: rustup component add llvm-tools
      - run: make archive deb PGO=1
      - uses: actions/upload-artifact@v6
        with:
          name: linux-${{ matrix.arch }}
          path: |
            narthex-*.tar.gz
            narthex_*.deb
          if-no-files-found: error

  macos:
    needs: version
    runs-on: macos-15
    timeout-minutes: 120
    env:
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: make archive
      - uses: actions/upload-artifact@v6
        with:
          name: macos
          path: narthex-*.tar.gz
          if-no-files-found: error

  image:
    needs: linux
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v7
        with:
          name: linux-${{ matrix.arch }}
      - name: Build the image around the program of the archive
        env:
          ARCH: ${{ matrix.arch }}
          TOKEN: ${{ github.token }}
        run: |
          program=$RUNNER_TEMP/program image=ghcr.io/${GITHUB_REPOSITORY,,}:$GITHUB_REF_NAME-$ARCH
          mkdir "$program"
          tar -xzf narthex-*.tar.gz -C "$program" --strip-components 1
          cp "$program/share/doc/narthex/third-party-licenses" "$program/narthex.licenses"
          docker build -f deploy/Dockerfile --build-arg BINARY=program --build-context "program=$program" -t "$image" .
          docker run --rm "$image" --version | grep -F "(${NARTHEX_COMMIT:0:8})"
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          docker push "$image"

  publish:
    needs: [image, macos]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v7
        with:
          path: dist
          merge-multiple: true
      - name: One image for both architectures
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}:$GITHUB_REF_NAME
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
      - name: A bill of materials for each archive
        run: for archive in dist/*.tar.gz; do tools/release/sbom.sh "$archive" >"${archive%.tar.gz}.cdx.json"; done
      - name: The chart, with that image as its default
        run: |
          chart=$RUNNER_TEMP/chart image=ghcr.io/${GITHUB_REPOSITORY,,}:$GITHUB_REF_NAME
          tools/chart.sh "$chart"
          sed -i "s|^# The image that you built.*|# The image of this release.|; s|^image: .*|image: $image|" "$chart/values.yaml"
          helm template narthex "$chart" | grep -F "$image"
          helm package "$chart" --destination dist
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm push dist/narthex-*.tgz "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
      - name: Draft the release
        run: |
          (cd dist && sha256sum narthex* >sha256sums.txt)
          awk -v heading="## ${GITHUB_REF_NAME#v}" '/^## / { inside = $0 == heading; next } inside' CHANGELOG.md >notes.md
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file notes.md dist/*
