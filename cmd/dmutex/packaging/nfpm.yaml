# This file describes the Debian package. The script cmd/dmutex/packaging/release sets the variables.
name: dmutex
version: ${VERSION}
arch: ${ARCH}
section: admin
maintainer: treequorum <treequorum@users.noreply.github.com>
homepage: https://github.com/treequorum/dmutex
license: Apache-2.0
description: |
  Distributed lock for cron jobs, leader election and failover
  dmutex lets at most one program in a cluster hold a named lock at a time.
  It needs an agent on each machine and no other server.
  "dmutex lock NAME -- COMMAND" runs a command while holding a lock.
depends: [adduser]
scripts:
  postinstall: cmd/dmutex/packaging/postinst
  preremove: cmd/dmutex/packaging/prerm
  postremove: cmd/dmutex/packaging/postrm
contents:
  - { src: "${FILES}/dmutex", dst: /usr/bin/dmutex, expand: true }
  - { src: "${FILES}/man/*", dst: /usr/share/man/man1/, expand: true }
  - { src: "${FILES}/completions/dmutex.bash", dst: /usr/share/bash-completion/completions/dmutex, expand: true }
  - { src: "${FILES}/completions/_dmutex", dst: /usr/share/zsh/vendor-completions/_dmutex, expand: true }
  - { src: "${FILES}/completions/dmutex.fish", dst: /usr/share/fish/vendor_completions.d/dmutex.fish, expand: true }
  - { src: "${FILES}/CHANGELOG.md.gz", dst: /usr/share/doc/dmutex/CHANGELOG.md.gz, expand: true }
  - { src: "${FILES}/THIRD-PARTY-LICENSES", dst: /usr/share/doc/dmutex/THIRD-PARTY-LICENSES, expand: true }
  - { src: cmd/dmutex/packaging/copyright, dst: /usr/share/doc/dmutex/copyright, file_info: { mode: 0644 } }
  - { src: cmd/dmutex/packaging/dmutex-agent.service, dst: /usr/lib/systemd/system/dmutex-agent.service, file_info: { mode: 0644 } }
  - { src: cmd/dmutex/packaging/chart/alerts.yml, dst: /usr/share/dmutex/alerts.yml, file_info: { mode: 0644 } }
  - { src: cmd/dmutex/packaging/agent.toml, dst: /etc/dmutex/agent.toml, type: config, file_info: { mode: 0644 } }
