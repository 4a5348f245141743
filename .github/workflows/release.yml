name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - name: Compare the tag with the versions in the sources
        run: |
          version=${GITHUB_REF_NAME#v}
          grep --fixed-strings --line-regexp "version = \"$version\"" Cargo.toml
          grep --fixed-strings --line-regexp "version = \"$version\"" clients/python/pyproject.toml
          grep --fixed-strings --line-regexp "version: $version" deploy/helm/starling/Chart.yaml
          grep --fixed-strings --line-regexp "appVersion: $version" deploy/helm/starling/Chart.yaml
          grep --fixed-strings "\"version\": \"$version\"" clients/javascript/package.json

  packages:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
      - run: make package
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.runner }}
          path: |
            target/package/*.deb
            target/package/*.tar.gz

  clients:
    needs: version
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - run: pipx run build --outdir dist clients/python
      - run: npm pack --pack-destination dist ./clients/javascript
      - uses: actions/upload-artifact@v4
        with:
          name: clients
          path: dist/

  # This job pushes the image and the chart, so it runs only after the other builds have succeeded. The image is for amd64 only.
  image-and-chart:
    needs: [packages, clients]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v5
      - name: Build the image, and a chart that names it
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          docker build --build-arg "STARLING_COMMIT=${GITHUB_SHA:0:12}" --tag "$image:${GITHUB_REF_NAME#v}" .
          sed -i "s|^  repository: starling$|  repository: $image|" deploy/helm/starling/values.yaml
          helm package --destination dist deploy/helm/starling
      - name: Push both
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
          helm registry login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
          docker push "ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}"
          helm push dist/*.tgz "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
      - uses: actions/upload-artifact@v4
        with:
          name: chart
          path: dist/

  draft:
    needs: [packages, clients, image-and-chart]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          merge-multiple: true
      - name: Attach the files to a draft of the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          checksums=$(sha256sum -- *)
          echo "$checksums" >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --generate-notes -- *
