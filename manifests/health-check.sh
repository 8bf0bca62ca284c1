#!/bin/bash
# The health check of the container image. It succeeds if a node in this container answers /health/live.
#
# A running node writes its HTTP address into the lock file of its data directory and keeps that file open. So the check
# needs no settings, and works whether the node got them from flags, variables or a file. Bash opens the connection
# itself, which avoids starting Python every ten seconds, and ignores HTTP proxies.
#
# Arguments, such as /proc/7, limit the check to these processes.

is_live() {
  local scheme host port status
  { read -r _ && read -r scheme host port; } <"$1" || return 1 # a node that is starting has no second line yet
  {
    printf 'GET /health/live HTTP/1.0\r\n\r\n' >&3
    read -r _ status _ <&3
    # A node with TLS closes this connection without an answer, which shows as well that it responds.
    [[ $scheme == https || $status == 200 ]]
  } 3<>"/dev/tcp/$host/$port"
}

(($#)) || set -- /proc/[0-9]*
for process in "$@"; do
  [[ $process/root -ef / ]] || continue # it belongs to another container, or to another user
  lock=$(find "$process/fd" -lname '*/node.lock' -print -quit 2>/dev/null) # descriptors may be closed meanwhile
  [[ $lock ]] && is_live "$lock" && exit 0
done
echo "no node in this container answers /health/live"
exit 1
