# Remove each version that is not current and that no process runs. The next boot removes the others.
remove_unused() {
  at_boot=/etc/tmpfiles.d/holdfast-unused.conf
  current=$(readlink -e /usr/lib/holdfast/current || true)
  rules=
  for directory in /usr/lib/holdfast/versions/*; do
    if [ ! -d "$directory" ] || [ "$directory" -ef "$current" ]; then
      continue
    elif is_running "$directory"; then
      rules="${rules}R! $directory\n"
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
}

# Each process has its version's interpreter in its command line. Without /proc, assume that there is one.
is_running() {
  [ ! -e /proc/self/cmdline ] || echo "$1/bin/python" | grep -qsaF -f - /proc/[0-9]*/cmdline
}
