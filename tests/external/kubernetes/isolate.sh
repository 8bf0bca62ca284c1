#!/bin/bash
# Runs a command in new network, mount and PID namespaces. The network has no route out. However the command ends, the
# kernel then ends all its processes and removes their interfaces, mounts and files.
set -euo pipefail
if [ $$ != 1 ]; then
  [ "$(id -u)" = 0 ] || { echo "The tests of Kubernetes need root, for namespaces and mounts." >&2; exit 1; }
  exec setpriv --pdeathsig KILL unshare --net --mount --pid --mount-proc --kill-child "$0" "$@"
fi

state=$(cd "$(dirname "$0")/../../.." && pwd)/build/kubernetes/state
mkdir -p "$state"
mount -t tmpfs -o mode=755 state "$state"

ip link set lo up
ip link add pods address 02:00:00:00:00:01 type bridge # otherwise the address changes with the bridge's ports
for address in 10.244.0.1/16 10.96.0.1/32 10.96.0.10/32 10.96.0.20/32; do ip address add $address dev pods; done
ip link set pods up
printf 'nameserver 10.96.0.10\nsearch svc.cluster.local cluster.local\noptions ndots:5\n' >"$state/resolv.conf"
mount --bind "$state/resolv.conf" /etc/resolv.conf

# Nothing of the user's own clusters, accounts and proxies applies here.
for name in $(compgen -e | grep -iE '_proxy$|^(AWS|HELM|MINIO)_'); do unset "$name"; done
export HOME=$state KUBECONFIG=$state/kubeconfig GRPC_ENABLE_FORK_SUPPORT=0
unset XDG_CACHE_HOME XDG_CONFIG_HOME XDG_DATA_HOME

# The shell stays process 1, because that must collect orphans.
"$@"
exit
