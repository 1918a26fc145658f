# The .deb and the .rpm. packaging/linux/pack provides the variables, the scripts and `root`.
name: holdfast
version: ${PACKAGE_VERSION}
version_schema: none
arch: ${ARCHITECTURE}
section: admin
priority: optional
maintainer: Holdfast maintainers <maintainers@holdfast.invalid>
license: Apache-2.0
description: |-
  clustered secret store with Vault's API
  Holdfast stores secrets, issues credentials and certificates, and encrypts
  data, on one node or in a Raft cluster.

  This package has the server, the command-line client, their own Python, a
  systemd unit and the configuration of a single node.

# An RPM owns the directories of a `tree`, so only Holdfast's own directories are trees.
contents:
  - {src: root/usr/lib/holdfast, dst: /usr/lib/holdfast, type: tree}
  - {src: root/usr/share/holdfast, dst: /usr/share/holdfast, type: tree}
  - {src: root/usr/share/doc/holdfast, dst: /usr/share/doc/holdfast, type: tree}
  - {src: root/usr/bin/*, dst: /usr/bin/}
  - {src: root/usr/lib/systemd/system/*, dst: /usr/lib/systemd/system/}
  - {src: root/usr/share/man/man1/*, dst: /usr/share/man/man1/}
  - {src: root/usr/share/bash-completion/completions/*, dst: /usr/share/bash-completion/completions/}
  - {src: root/usr/share/fish/vendor_completions.d/*, dst: /usr/share/fish/vendor_completions.d/}
  - {src: root/usr/share/zsh/vendor-completions/*, dst: /usr/share/zsh/vendor-completions/, packager: deb}
  - {src: root/usr/share/zsh/vendor-completions/*, dst: /usr/share/zsh/site-functions/, packager: rpm}
  - {src: root/etc/needrestart/conf.d/*, dst: /etc/needrestart/conf.d/, type: config|noreplace}
  - {src: lintian-overrides, dst: /usr/share/lintian/overrides/holdfast, packager: deb, file_info: {mode: 0644}}

scripts:
  preinstall: preinst
  postremove: postrm

overrides:
  deb:
    depends: [libc6 (>= 2.28), libgcc-s1 | libgcc1, libstdc++6 (>= 8), zlib1g, ca-certificates, passwd, procps]
    suggests: [bash-completion, man-db]
    scripts:
      postinstall: postinst
  rpm:
    depends:
      - libc.so.6(GLIBC_2.28)(64bit)
      - libgcc_s.so.1()(64bit)
      - libstdc++.so.6()(64bit)
      - libz.so.1()(64bit)
      - ca-certificates
      - /usr/bin/kill
      - /usr/bin/grep
      - /usr/bin/sed
      - /usr/sbin/useradd

rpm:
  buildhost: localhost
  scripts:
    # During %post, the files that only the previous version has still exist.
    posttrans: postinst
