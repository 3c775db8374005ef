# What a release publishes; see docs/contributing/releasing.md. Run it with .ci/goreleaser.
version: 2
project_name: notifyq

# The licenses cannot be written to dist, which must be empty after these hooks.
before:
  hooks:
    - rm -rf licenses
    - .ci/licenses licenses linux darwin windows

builds:
  - &binary
    id: notifyq-api
    binary: notifyq-api
    main: ./cmd/notifyq-api
    # Windows on Arm runs the amd64 binaries.
    targets: [linux_amd64, linux_arm64, darwin_amd64, darwin_arm64, windows_amd64]
    # These are the Dockerfile's flags. -dwarf=false skips debug information that the linker would drop.
    env: [CGO_ENABLED=0]
    flags: [-trimpath, -buildvcs=false, -gcflags=all=-dwarf=false]
    ldflags: ["-s -w -X github.com/notifyq/notifyq/internal/base/buildinfo.version={{ .Version }}"]
    mod_timestamp: "{{ .CommitTimestamp }}"
  - <<: *binary
    id: notifyq-worker
    binary: notifyq-worker
    main: ./cmd/notifyq-worker
  - <<: *binary
    id: notifyq
    binary: notifyq
    main: ./cmd/notifyq

archives:
  - name_template: "notifyq_{{ .Version }}_{{ .Os }}_{{ .Arch }}"
    formats: [tar.gz]
    format_overrides:
      - goos: windows
        formats: [zip]
    files: [LICENSE, README.md, CHANGELOG.md, licenses]

sboms:
  - artifacts: archive
    documents: ["{{ .ArtifactName }}.spdx.json"]
    args: [$artifact, --output, spdx-json=$document]
    env: [SYFT_CHECK_FOR_APP_UPDATE=false]

checksum:
  name_template: checksums.txt

# GoReleaser 2.12 deprecates dockers and docker_manifests in favor of dockers_v2, which the pinned version lacks.
# Provenance would make each image a list, which docker manifest cannot combine.
dockers:
  - goarch: amd64
    use: buildx
    extra_files: [licenses]
    image_templates: ["ghcr.io/notifyq/notifyq:{{ .Version }}-amd64"]
    build_flag_templates:
      [--platform=linux/amd64, --provenance=false, --build-arg=BINARIES=prebuilt, "--build-arg=VERSION={{ .Version }}"]
  - goarch: arm64
    use: buildx
    extra_files: [licenses]
    image_templates: ["ghcr.io/notifyq/notifyq:{{ .Version }}-arm64"]
    build_flag_templates:
      [--platform=linux/arm64, --provenance=false, --build-arg=BINARIES=prebuilt, "--build-arg=VERSION={{ .Version }}"]

# There is no "latest" tag, because a new version may need a migration first.
docker_manifests:
  - name_template: "ghcr.io/notifyq/notifyq:{{ .Version }}"
    image_templates: ["ghcr.io/notifyq/notifyq:{{ .Version }}-amd64", "ghcr.io/notifyq/notifyq:{{ .Version }}-arm64"]

snapshot:
  version_template: "0.0.0-snapshot.{{ .ShortCommit }}"

release:
  github: {owner: notifyq, name: notifyq}
  prerelease: auto
