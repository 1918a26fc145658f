# Remove each version that is not current and that no process runs. The next boot removes the others.
remove_unused() {
  at_boot=/etc/tmpfiles.d/holdfast-unused.conf
  current=$(readlink -e /usr/lib/holdfast/current || true)
  rules=
  system_python=
  for directory in /usr/lib/holdfast/versions/*; do
    if [ ! -d "$directory" ] || [ "$directory" -ef "$current" ]; then
      continue
    elif is_running "$directory"; then
      rules="${rules}R! $directory\n"
      [ ! -L "$directory/bin/python" ] || system_python=$(readlink -m "$directory/bin/python")
    else
      rm -rf "$directory"
    fi
  done
  if [ -n "$rules" ]; then
    [ -n "$current" ] || rules="${rules}R! /usr/lib/holdfast/ssl\nr! /usr/lib/holdfast/versions\nr! /usr/lib/holdfast\n"
    mkdir -p /etc/tmpfiles.d
    printf '%b' "# Versions of Holdfast that were still running when they were replaced.\n${rules}r! $at_boot\n" > $at_boot
  else
    rm -f $at_boot
  fi
  keep_until_boot "${system_python##*/}"
}

# Version 0.8.0 runs Debian's Python, on which this package does not depend. `apt autoremove` must not delete it yet.
keep_until_boot() {
  for_apt=/etc/apt/apt.conf.d/50holdfast-python
  for_boot=/etc/tmpfiles.d/holdfast-python.conf
  if [ -n "$1" ] && [ -d /etc/apt/apt.conf.d ]; then
    printf 'r! %s\n' $for_apt $for_boot > $for_boot
    printf '// A running version of Holdfast needs this package.\nAPT::NeverAutoRemove { "^%s$"; };\n' "$1" > $for_apt
  else
    rm -f $for_apt $for_boot
  fi
}

# Each process has its version's interpreter in its command line. Without /proc, assume that there is one.
is_running() {
  [ ! -e /proc/self/cmdline ] || echo "$1/bin/python" | grep -qsaF -f - /proc/[0-9]*/cmdline
}
