# The deb and the rpm. scripts/packages runs nfpm in a directory that has the files below root/.
name: helios
arch: ${ARCH}
version: ${VERSION}
version_schema: none
section: database
priority: optional
maintainer: The helios authors <heliosdb@users.noreply.github.com>
homepage: https://github.com/heliosdb/helios
description: |-
  automatic failover for PostgreSQL clusters
  A companion runs beside each PostgreSQL server. The companions elect the
  primary, carry the WAL, and replace a primary that fails. The package has
  the command helios, systemd units, and the manual.
umask: 0o022
contents:
  - {src: root/helios, dst: /usr/bin/helios}
  - {src: root/helios.conf, dst: /etc/helios/helios.conf, type: config|noreplace}
  - {src: root/deploy/helios.service, dst: /lib/systemd/system/helios.service, packager: deb}
  - {src: root/deploy/helios.service, dst: /usr/lib/systemd/system/helios.service, packager: rpm}
  - {src: root/deploy/tracker.env, dst: /etc/helios/tracker.env, type: config|noreplace}
  - {src: root/deploy/helios-tracker.service, dst: /lib/systemd/system/helios-tracker.service, packager: deb}
  - {src: root/deploy/helios-tracker.service, dst: /usr/lib/systemd/system/helios-tracker.service, packager: rpm}
  - {src: root/man/*, dst: /usr/share/man/man1/}
  - {src: root/completion/helios.bash, dst: /usr/share/bash-completion/completions/helios}
  - {src: root/completion/helios.fish, dst: /usr/share/fish/vendor_completions.d/helios.fish}
  - {src: root/completion/helios.zsh, dst: /usr/share/zsh/vendor-completions/_helios, packager: deb}
  - {src: root/completion/helios.zsh, dst: /usr/share/zsh/site-functions/_helios, packager: rpm}
  - {src: root/*.md, dst: /usr/share/doc/helios/}
  - {src: root/docs, dst: /usr/share/doc/helios/docs, type: tree}
  - {src: root/deploy, dst: /usr/share/doc/helios/deploy, type: tree}
  - {src: root/server, dst: /usr/share/doc/helios/server, type: tree}
  - {src: root/THIRD-PARTY, dst: /usr/share/doc/helios/THIRD-PARTY}
  - {src: root/NOTICE, dst: /usr/share/doc/helios/NOTICE}
  - {src: root/LICENSE, dst: /usr/share/licenses/helios/LICENSE, type: license, packager: rpm}
  - {dst: /etc/helios, type: dir, packager: rpm}
  - {dst: /usr/share/doc/helios, type: dir, packager: rpm}
  - {src: package/copyright, dst: /usr/share/doc/helios/copyright, packager: deb}
  - {src: changelog.gz, dst: /usr/share/doc/helios/changelog.gz, packager: deb}
  - {src: package/lintian-overrides, dst: /usr/share/lintian/overrides/helios, packager: deb}
overrides:
  deb:
    # postgresql-common creates the user postgres. The package postgresql would start a server.
    recommends: [postgresql-common]
    suggests: [postgresql, pgbackrest]
    scripts: {postinstall: package/postinst, preremove: package/prerm, postremove: package/postrm}
  rpm:
    suggests: [postgresql-server, pgbackrest]
    scripts: {postinstall: package/postinst, preremove: package/prerm, postremove: package/postrm}
rpm:
  buildhost: helios
