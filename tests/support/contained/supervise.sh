#!/bin/bash
# Run a machine until standard input closes, and then remove it. Print its directory once it accepts commands.
# The input is a pipe from the test, so the machine is removed even if the test is killed.
set -eu
PATH=/usr/sbin:/usr/bin
FIRST_ID=1000000 # the host's ID for the machine's root user

if [[ -e /sys/fs/cgroup/cgroup.controllers ]]; then
  echo "a contained machine needs cgroup v1: use a host that boots with systemd.unified_cgroup_hierarchy=0" >&2
  exit 1
fi

remove_machine() {
  set +e
  { kill -9 $(jobs -p); wait; } 2> /dev/null
  for cgroup in $CGROUPS; do
    for _ in {1..300}; do # a cgroup is busy until its last process has exited
      find "$cgroup" -depth -type d -exec rmdir {} + 2> /dev/null && break
      sleep 0.2
    done
  done
  rm -rf --one-file-system "$directory"
}

export CGROUPS=
directory=$(mktemp -d /var/tmp/holdfast-machine-XXXXXXXX)
trap remove_machine EXIT
install -d "$directory/share" "$directory/share/bin"
install "$(dirname "$0")/boot.sh" "$directory/share/"
chown $FIRST_ID:$FIRST_ID "$directory"

while IFS=: read -r _ controllers path; do
  hierarchy=${controllers#name=}
  parent=/sys/fs/cgroup/${hierarchy:-unified}${path%/}
  cgroup=$parent/$(basename "$directory")
  mkdir "$cgroup"
  CGROUPS+=" $cgroup"
  [[ $hierarchy != cpuset ]] || for name in cpus mems; do cat "$parent/cpuset.$name" > "$cgroup/cpuset.$name"; done
  [[ ! -e $cgroup/cpu.shares ]] || echo 4096 > "$cgroup/cpu.shares" # the weight of four processes
  chown $FIRST_ID:$FIRST_ID "$cgroup" "$cgroup/cgroup.procs"
  [[ ! -e $cgroup/tasks ]] || chown $FIRST_ID:$FIRST_ID "$cgroup/tasks"
done < /proc/self/cgroup
echo "$CGROUPS" > "$directory/cgroups"

# `unshare --map-users` would need an entry in the host's /etc/subuid.
unshare --user sleep infinity &
holder=$!
while [[ $(readlink /proc/$holder/ns/user) == "$(readlink /proc/$$/ns/user)" ]]; do sleep 0.05; done
for map in uid_map gid_map; do echo "0 $FIRST_ID 65536" > /proc/$holder/$map; done

(
  for cgroup in $CGROUPS; do echo $BASHPID > "$cgroup/cgroup.procs"; done
  cd "$directory"
  exec nsenter --user -t $holder unshare -mpniuC --kill-child \
    share/boot.sh "$directory/root" "$directory/share" bash -c 'touch /booted; cat; exit'
) <&0 &
machine=$!
until [[ -e $directory/root/booted ]]; do
  kill -0 $machine
  sleep 0.05
done
pgrep -P $machine > "$directory/pid"
echo "$directory"
wait $machine
