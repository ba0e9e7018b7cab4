name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

jobs:
  gate:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    # The gate installs Debian's packages, and its tests make namespaces.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      # In a container the checkout belongs to another user, and git would refuse it.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - run: .ci/run

  macos:
    runs-on: macos-15
    timeout-minutes: 90
    # macOS is experimental.
    continue-on-error: true
    steps:
      - uses: actions/checkout@v4
      - run: cargo build --locked --package muster --package sim
      - name: An agent and the commands
        run: |
          target/debug/muster agent -dev &
          curl --retry 60 --retry-all-errors --retry-delay 1 --fail -X PUT -d hello localhost:8500/v1/kv/greeting
          test "$(target/debug/muster kv get greeting)" = hello
          target/debug/muster leave
      - run: target/debug/muster-sim determinism --scenario chaos --seeds 0..2
      - run: cargo test --locked --package muster-checker

  files:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: gate
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: The tag names this version
        run: test "$GITHUB_REF_NAME" = "v$(cargo pkgid muster | sed 's/.*[#@]//')"
      - run: cargo install --locked cargo-deb
      - run: scripts/release
      - uses: actions/upload-artifact@v4
        with:
          name: muster-${{ matrix.runner }}
          path: target/release-files/
          if-no-files-found: error

  image:
    needs: files
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v4
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - name: Build and push this architecture's image
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}
          scripts/image "$image"
          docker run --rm "$image" version
          docker tag "$image" "$image-$(uname -m)"
          docker push "$image-$(uname -m)"

  publish:
    needs: image
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          path: built
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - name: One image for both architectures
        run: |
          name=ghcr.io/${GITHUB_REPOSITORY,,}
          image=$name:${GITHUB_REF_NAME#v}
          docker buildx imagetools create --tag "$image" --tag "$name:latest" "$image-x86_64" "$image-aarch64"
      - name: The release with its files
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          mkdir files
          # Both architectures have made the source archive and a list of checksums.
          for folder in built/*; do cp "$folder"/* files/; done
          cd files
          sha256sum -- *.tar.gz *.deb > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "Muster ${GITHUB_REF_NAME#v}" \
            --notes "[Changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)" -- *
