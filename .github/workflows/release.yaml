# A tag v1.2.3 makes a release of that version: the programs for Linux on x86-64 and on ARM, the image for both, the
# chart, bills of materials, and signatures by the workflow's own identity (cosign, no key to keep):
#   cosign verify --certificate-oidc-issuer https://token.actions.githubusercontent.com \
#     --certificate-identity-regexp '/\.github/workflows/release\.yaml@refs/tags/v' ghcr.io/OWNER/raftduck:1.2.3
name: release
on:
  push:
    tags: ['v*']
permissions:
  contents: read
env:
  CARGO_TERM_COLOR: always
  # Slower to build than what developers use, and faster to run.
  CARGO_INCREMENTAL: 0
  CARGO_PROFILE_RELEASE_LTO: thin
jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    outputs:
      version: ${{ steps.version.outputs.version }}
      image: ${{ steps.version.outputs.image }}
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
    - id: version
      # Everything in the repository names the tag's version.
      run: |
        version=${GITHUB_REF_NAME#v}
        refuse() { echo "::error::$*"; exit 1; }
        grep -qx "version = \"$version\"" Cargo.toml || refuse "Set version $version in Cargo.toml"
        cargo metadata --locked --format-version 1 >/dev/null || refuse 'Run cargo xtask build, and commit Cargo.lock'
        for field in version appVersion; do
          grep -qxE "$field: \"?$version\"?" charts/raftduck/Chart.yaml || refuse "Set $field $version in Chart.yaml"
        done
        if git grep -noE 'raftduck:[0-9][0-9A-Za-z.-]*' -- README.md docs manifests | grep -v ":raftduck:$version\$"; then
          refuse "Set the image's tag to $version in these lines; cargo xtask charts writes manifests/install.yaml"
        fi
        grep -q "^## $version" CHANGELOG.md || refuse "Add the section $version to CHANGELOG.md"
        if grep '^Not released yet' CHANGELOG.md; then refuse 'Replace this line of CHANGELOG.md'; fi
        echo "version=$version" >>"$GITHUB_OUTPUT"
        echo "image=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/raftduck" >>"$GITHUB_OUTPUT"
  programs:
    needs: version
    timeout-minutes: 120
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # Of the image's own system, so that its C library is the oldest that the programs need.
    container: rust:1.95-bookworm
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
    - run: apt-get update && apt-get install --yes --no-install-recommends python3-pip
    - run: cargo xtask package
    - uses: anchore/sbom-action@e22c389904149dbc22b58101806040fa8d37a610 # v0.24.0
      with:
        path: .
        format: spdx-json
        output-file: target/package/raftduck-${{ needs.version.outputs.version }}-${{ runner.arch }}.spdx.json
        upload-artifact: false
    - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
      with:
        name: programs-${{ runner.arch }}
        path: target/package/raftduck-*
        if-no-files-found: error
  image:
    needs: [version, programs]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: read
      packages: write
      id-token: write
    env:
      # Otherwise each build leaves an artifact of its own.
      DOCKER_BUILD_RECORD_UPLOAD: false
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
    - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
      with:
        pattern: programs-*
        path: programs
    - uses: docker/setup-qemu-action@96fe6ef7f33517b61c61be40b68a1882f3264fb8 # v4.2.0
    - uses: docker/setup-buildx-action@37fe631027851001ddb9b187196cc803df7f5f0e # v4.3.0
    - uses: docker/login-action@4907a6ddec9925e35a0a9e82d7399ccc52663121 # v4.1.0
      with:
        registry: ghcr.io
        username: ${{ github.actor }}
        password: ${{ secrets.GITHUB_TOKEN }}
    # The programs are those of the release, so no image compiles them under emulation.
    - run: |
        for pair in X64:amd64 ARM64:arm64; do
          context=context/${pair#*:}
          mkdir -p "$context"
          tar -xzf programs/programs-"${pair%:*}"/raftduck-*.tar.gz --strip-components=1 -C "$context"
        done
    - id: amd64
      uses: docker/build-push-action@53b7df96c91f9c12dcc8a07bcb9ccacbed38856a # v7.3.0
      with:
        context: context/amd64
        file: Dockerfile
        target: runtime
        platforms: linux/amd64
        build-args: BINARIES=prebuilt
        labels: |
          org.opencontainers.image.version=${{ needs.version.outputs.version }}
          org.opencontainers.image.revision=${{ github.sha }}
          org.opencontainers.image.source=${{ github.server_url }}/${{ github.repository }}
        sbom: true
        provenance: mode=max
        outputs: type=image,name=${{ needs.version.outputs.image }},push-by-digest=true,push=true
    - id: arm64
      uses: docker/build-push-action@53b7df96c91f9c12dcc8a07bcb9ccacbed38856a # v7.3.0
      with:
        context: context/arm64
        file: Dockerfile
        target: runtime
        platforms: linux/arm64
        build-args: BINARIES=prebuilt
        labels: |
          org.opencontainers.image.version=${{ needs.version.outputs.version }}
          org.opencontainers.image.revision=${{ github.sha }}
          org.opencontainers.image.source=${{ github.server_url }}/${{ github.repository }}
        sbom: true
        provenance: mode=max
        outputs: type=image,name=${{ needs.version.outputs.image }},push-by-digest=true,push=true
    - uses: sigstore/cosign-installer@6f9f17788090df1f26f669e9d70d6ae9567deba6 # v4.1.2
    - env:
        IMAGE: ${{ needs.version.outputs.image }}
        VERSION: ${{ needs.version.outputs.version }}
        DIGESTS: ${{ steps.amd64.outputs.digest }} ${{ steps.arm64.outputs.digest }}
      run: |
        images=(); for digest in $DIGESTS; do images+=("$IMAGE@$digest"); done
        docker buildx imagetools create --tag "$IMAGE:$VERSION" "${images[@]}"
        digest=$(docker buildx imagetools inspect "$IMAGE:$VERSION" --format '{{.Manifest.Digest}}')
        cosign sign --yes --recursive "$IMAGE@$digest"
  release:
    needs: [version, programs, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
      id-token: write
    env:
      VERSION: ${{ needs.version.outputs.version }}
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
    - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
      with:
        pattern: programs-*
        path: files
        merge-multiple: true
    - uses: Azure/setup-helm@9bc31f4ebc9c6b171d7bfbaa5d006ae7abdb4310 # v5.0.1
    - uses: sigstore/cosign-installer@6f9f17788090df1f26f669e9d70d6ae9567deba6 # v4.1.2
    - name: chart
      env:
        TOKEN: ${{ secrets.GITHUB_TOKEN }}
        ACTOR: ${{ github.actor }}
        IMAGE: ${{ needs.version.outputs.image }}
      # In the repository, the chart names an image that its user builds, and no address for the alerts' procedures.
      run: |
        procedures=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/charts/raftduck/procedures.md
        sed -i "s|repository: raftduck\$|repository: $IMAGE|; s|https://example.com/.*/procedures.md|$procedures|" \
          charts/raftduck/values.yaml
        helm package charts/raftduck --destination files
        cp crds/*.yaml files
        sed "s|image: raftduck:|image: $IMAGE:|" manifests/install.yaml >files/install.yaml
        helm template "files/raftduck-$VERSION.tgz" --set alerts.enabled=true >rendered
        for text in "image: $IMAGE:$VERSION" "runbook_url: \"$procedures#"; do grep -qF "$text" rendered; done
        grep -qF "image: $IMAGE:$VERSION" files/install.yaml
        owner=${GITHUB_REPOSITORY_OWNER,,}
        helm registry login ghcr.io --username "$ACTOR" --password-stdin <<<"$TOKEN"
        cosign login ghcr.io --username "$ACTOR" --password-stdin <<<"$TOKEN"
        helm push "files/raftduck-$VERSION.tgz" "oci://ghcr.io/$owner/charts" 2>&1 | tee pushed
        digest=$(sed -n 's/^Digest: //p' pushed)
        cosign sign --yes "ghcr.io/$owner/charts/raftduck@$digest"
    - name: checksums and their signature
      run: |
        cd files
        sha256sum -- * >SHA256SUMS
        cosign sign-blob --yes --bundle SHA256SUMS.sigstore.json SHA256SUMS
    - name: release
      env:
        GH_TOKEN: ${{ secrets.GITHUB_TOKEN }}
      run: |
        sed -n "/^## $VERSION/,/^## /p" CHANGELOG.md | sed '1d;/^## /d' >notes
        gh release create "$GITHUB_REF_NAME" --verify-tag --title "Raftduck $VERSION" --notes-file notes files/*
