# The archives of a release with a tag. `make release` prints the command, which passes the
# changelog's section as the notes. Disabling `changelog` here would discard them.
version: 2
project_name: outbox

builds:
  - dir: cmd/outbox
    binary: outbox
    env: [CGO_ENABLED=0]
    flags: [-trimpath]
    ldflags: ["-s -w -X github.com/outbox/outbox/internal/lib/release.stamp=v{{ .Version }}"] # what `outbox version` prints
    mod_timestamp: "{{ .CommitTimestamp }}"
    goos: [linux, darwin, windows]
    goarch: [amd64, arm64]

archives:
  - formats: [tar.gz]
    format_overrides:
      - goos: windows
        formats: [zip]
    files: [LICENSE, README.md, CHANGELOG.md]

checksum:
  name_template: checksums.txt

release:
  draft: true # a person reads the notes before they are published
  prerelease: auto
