# Run `make release`, which also builds the packages for Go, npm, Python and Helm.
version: 2
project_name: baton

snapshot:
  version_template: "{{ .Env.RELEASE }}"

builds:
  - main: ./cmd/baton
    binary: baton
    targets: [linux_amd64, linux_arm64, darwin_amd64, darwin_arm64]
    env: [CGO_ENABLED=0]
    flags: [-trimpath]
    ldflags:
      - -s -w -X main.version={{ .Version }}
      - -X github.com/baton-cluster/baton/cli.stampedCommit={{ .Env.COMMIT }}
    mod_timestamp: "{{ .CommitTimestamp }}"

archives:
  - name_template: "baton_{{ .Version }}_{{ .Os }}_{{ .Arch }}"
    files: [LICENSE, README.md, CHANGELOG.md, deploy/baton.service, deploy/baton.env]

nfpms:
  - formats: [deb, rpm]
    description: A session store cluster that keeps client sessions alive while servers are deployed or fail
    homepage: https://github.com/baton-cluster/baton
    maintainer: The Baton authors
    license: Apache-2.0
    contents:
      - { src: deploy/baton.service, dst: /usr/lib/systemd/system/baton.service, file_info: { mode: 0644 } }
      - { src: deploy/baton.env, dst: /etc/baton/baton.env, type: config|noreplace, file_info: { mode: 0600 } }
      - { src: LICENSE, dst: /usr/share/doc/baton/copyright, file_info: { mode: 0644 } }
    scripts:
      postinstall: deploy/package/postinstall.sh
      preremove: deploy/package/preremove.sh

checksum:
  name_template: checksums.txt
