# The .deb and the .rpm. packaging/release fills in the variables and the words between @, and lays out ../usr.
name: millstream
version: ${VERSION}
release: ${REVISION}
arch: ${ARCH}
maintainer: ${MAINTAINER}
section: net
priority: optional
license: Apache-2.0
description: |-
  Kafka-compatible streaming platform with WebAssembly plugins
  Millstream is a broker for Kafka clients that runs WebAssembly plugins beside
  the data. This package has the broker with its built-in plugins and its
  console, the command line, and a systemd service.
depends: [@DEPENDS@]
recommends: [ca-certificates]

# No package owns /var/lib/millstream, so none removes it.
contents:
  - {src: ../usr/bin/millstream, dst: /usr/bin/millstream}
  - {src: ../usr/share/man/man1/*, dst: /usr/share/man/man1/}
  - {src: ../usr/share/bash-completion/completions/millstream, dst: /usr/share/bash-completion/completions/}
  - {src: ../usr/share/fish/vendor_completions.d/millstream.fish, dst: /usr/share/fish/vendor_completions.d/}
  - {src: ../usr/share/zsh/site-functions/_millstream, dst: /usr/share/zsh/vendor-completions/, packager: deb}
  - {src: ../usr/share/zsh/site-functions/_millstream, dst: /usr/share/zsh/site-functions/, packager: rpm}
  - {src: millstream.service, dst: /usr/lib/systemd/system/}
  - {dst: /etc/millstream, type: dir}
  - src: server.properties
    dst: /etc/millstream/server.properties
    type: config|noreplace
    # It may get passwords.
    file_info: {mode: 0640, group: millstream}
  - {dst: /usr/share/doc/millstream, type: dir}
  - {src: ../usr/share/doc/millstream/NOTICE, dst: /usr/share/doc/millstream/}
  - {src: ../usr/share/doc/millstream/*-LICENSES.*, dst: /usr/share/doc/millstream/}
  - {src: ../usr/share/doc/millstream/sbom.cdx.json, dst: /usr/share/doc/millstream/}
  - {src: ../usr/share/doc/millstream/LICENSE, dst: /usr/share/doc/millstream/LICENSE, type: license, packager: rpm}
  - {src: copyright, dst: /usr/share/doc/millstream/, packager: deb}
  - {src: changelog.Debian.gz, dst: /usr/share/doc/millstream/, packager: deb}
  - {src: lintian-overrides, dst: /usr/share/lintian/overrides/millstream, packager: deb}

scripts:
  preinstall: preinstall.sh
  postinstall: postinstall.sh
  preremove: preremove.sh
  postremove: postremove.sh

# Empty means gzip, which old distributions can read, too.
deb:
  compression: "@COMPRESSION@"
  predepends: [passwd]
rpm:
  compression: "@COMPRESSION@"
  buildhost: localhost
