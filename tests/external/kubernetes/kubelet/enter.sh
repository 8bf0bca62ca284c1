#!/bin/bash
# Process 1 of a container: builds its root file system, and then becomes its command.
# Usage: enter.sh ROOT FILES HOSTNAME ro|rw [SOURCE TARGET ro|rw]... -- COMMAND...
set -euo pipefail
root=$1 files=$2 root_mode=$4
echo "$3" >/proc/sys/kernel/hostname
shift 4
mount -t tmpfs -o mode=755 root "$root"
cp -a "$files/." "$root"
mount -t proc proc "$root/proc"
while [ "$1" != -- ]; do
  if [ -d "$1" ]; then mkdir -p "$root$2"; elif [ ! -e "$root$2" ]; then install -D /dev/null "$root$2"; fi
  mount --bind -o "$3" "$1" "$root$2"
  shift 3
done
shift
mount -o "remount,$root_mode" "$root"
exec chroot "$root" "$@"
