name: braid
arch: ${ARCH}
version: ${VERSION}
version_schema: none # cmd/dist/build passes a Debian version
section: database
maintainer: ${MAINTAINER}
license: Apache-2.0
description: |
  distributed key-value store with etcd's v3 API
  Braid divides its keys among many Raft groups and keeps etcd's single
  revision sequence, transactions, watches and leases.
depends: [adduser]
recommends: [ca-certificates] # for backups to S3
suggests: [etcd-client]
contents:
  - {src: "${STAGE}/bin/braid", dst: /usr/bin/braid, expand: true}
  - {src: "${STAGE}/share/bash-completion/completions/braid", dst: /usr/share/bash-completion/completions/braid, expand: true}
  - {src: "${STAGE}/share/zsh/site-functions/_braid", dst: /usr/share/zsh/vendor-completions/_braid, expand: true}
  - {src: "${STAGE}/share/fish/vendor_completions.d/braid.fish", dst: /usr/share/fish/vendor_completions.d/braid.fish, expand: true}
  - {src: "${DOC}", dst: /usr/share/doc/braid, type: tree, expand: true}
  - {src: cmd/dist/debian/braid.service, dst: /lib/systemd/system/braid.service, file_info: {mode: 0644}}
  - {src: cmd/dist/debian/braid.default, dst: /etc/default/braid, type: config, file_info: {mode: 0640}}
  - {src: cmd/dist/debian/braid-backup.service, dst: /lib/systemd/system/braid-backup.service, file_info: {mode: 0644}}
  - {src: cmd/dist/debian/braid-backup.default, dst: /etc/default/braid-backup, type: config, file_info: {mode: 0600}}
scripts:
  postinstall: cmd/dist/debian/postinst
  preremove: cmd/dist/debian/prerm
  postremove: cmd/dist/debian/postrm
