#!/usr/bin/env bash
# cluster.sh FOLDER COMMAND...
#
# Runs COMMAND beside a Kubernetes cluster of one machine, whose context is "local". COMMAND must import
# its images and pause:1. The cluster's files are in FOLDER, with the logs in FOLDER/log. Needs root.
#
# The cluster has its own namespaces and cgroups, which end with it, and cannot write the machine's
# sysctls. Only SIGKILL leaves the cgroups behind, empty. The branches for cgroup v2 have never run.
set -eu

folder=$1
ip=10.244.0.1
controllers=(cpu cpuacct cpuset memory devices freezer blkio pids systemd)
is_v2=$([ -f /sys/fs/cgroup/cgroup.controllers ] && echo true || echo false)
groups=()

# Prints field $2 of this process's cgroup v1 entry for controller $1.
cgroup_field() { grep -E "[:,=]$1[:,]" /proc/self/cgroup | cut -d: -f"$2"; }

create_cgroups() {
  if $is_v2; then
    # The caller's cgroup has processes, so it cannot delegate controllers.
    mkdir /sys/fs/cgroup/kubernetes.$$
    groups+=("/sys/fs/cgroup/kubernetes.$$")
    return
  fi
  for name in "${controllers[@]}"; do
    parent=/sys/fs/cgroup/$name$(cgroup_field "$name" 3)
    group=$parent/kubernetes.$$
    mkdir -p "$group"
    groups+=("$group")
    case $name in
      cpuset) for file in cpus mems; do cat "$parent/cpuset.$file" > "$group/cpuset.$file"; done ;;
      # By default, the whole cluster would have the weight of one busy thread.
      cpu) echo 8192 > "$group/cpu.shares" ;;
    esac
  done
}

remove_cgroups() {
  jobs -p | xargs -r kill -KILL
  for group in "${groups[@]}"; do
    for _ in {1..300}; do
      [ -d "$group" ] || continue 2
      find "$group" -depth -type d -delete 2> /dev/null || sleep 0.2
    done
    echo "cannot remove $group" >&2
    exit 1
  done
}

# Kubernetes' own processes get a cgroup beside the pods, or their many threads would starve them.
mount_cgroups() {
  mount -t sysfs -o ro none /sys
  if $is_v2; then
    mount -t cgroup2 none /sys/fs/cgroup
    system=/sys/fs/cgroup/system
  else
    mount -t tmpfs none /sys/fs/cgroup
    for name in "${controllers[@]}"; do
      mount --mkdir -t cgroup -o "$(cgroup_field "$name" 2)" none "/sys/fs/cgroup/$name"
    done
    system=/sys/fs/cgroup/cpu/system
  fi
  mkdir $system
  echo 1 > $system/cgroup.procs
}

# Replaces the contents of file $1 with standard input, in this mount namespace.
shadow() {
  file=$(mktemp -p .)
  cat > "$file"
  mount --bind "$file" "$1"
}

isolate() {
  hostname machine
  for path in /proc/sys/{vm,kernel,fs}; do mount --bind -o ro "$path" "$path"; done
  # The kubelet starts only with these values.
  for pair in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1} \
    kernel/keys/{root_maxkeys=1000000,root_maxbytes=25000000}; do
    shadow "/proc/sys/${pair%=*}" <<< "${pair#*=}"
  done
  mkdir lib log cni
  mount --bind lib /var/lib
  mount --bind log /var/log
  mount -t tmpfs none /run
  mount --make-rshared /
  ip link set lo up
  ip link add cni0 address 02:00:00:00:00:01 type bridge
  ip address add $ip/24 dev cni0
  ip link set cni0 up promisc on
  ip route add default dev cni0
}

configure() {
  export KUBECONFIG=$folder/config KUBECACHEDIR=$folder/cache NO_PROXY='*' no_proxy='*'
  token=$(openssl rand -hex 16)
  echo "$token,admin,admin,system:masters" > tokens
  openssl ecparam -name prime256v1 -genkey -noout -out key
  install -m 600 /dev/stdin config << END
apiVersion: v1
kind: Config
current-context: local
contexts: [{name: local, context: {cluster: local, user: admin}}]
clusters: [{name: local, cluster: {server: "https://$ip:6443", insecure-skip-tls-verify: true}}]
users: [{name: admin, user: {token: "$token"}}]
END
  cat > cni/pods.conf << END
{"cniVersion": "0.4.0", "name": "pods", "type": "bridge", "bridge": "cni0", "isDefaultGateway": true,
 "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}}
END
  cat > containerd.toml << END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/pause:1"
restrict_oom_score_adj = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$folder/cni"}
END
  cat > kubelet.yaml << END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$ip]
clusterDomain: cluster.local
resolvConf: ""
protectKernelDefaults: true
oomScoreAdj: $(< /proc/self/oom_score_adj)
maxOpenFiles: $(ulimit -Hn)
failSwapOn: false
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
volumePluginDir: /var/lib/plugins
END
  # The template stands for the upstream server, which gets a name after its search domains have failed.
  cat > Corefile << END
. {
  bind $ip
  cache 30
  kubernetes cluster.local in-addr.arpa {
    kubeconfig $KUBECONFIG local
  }
  template ANY ANY svc {
    rcode NXDOMAIN
  }
}
END
}

print_volumes() {
  cat << END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
allowVolumeExpansion: true
END
  for path in "$folder"/volumes/*; do
    cat << END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: ${path##*/}}
spec:
  storageClassName: local
  capacity: {storage: 100Gi}
  accessModes: [ReadWriteOnce]
  local: {path: $path}
  nodeAffinity:
    required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}
END
  done
}

start() { "$@" > "log/$1.log" 2>&1 & }

await() {
  until "$@" > log/await.log 2>&1; do
    [ $SECONDS -lt 300 ] || { tail -n 4 log/*.log; exit 1; }
    sleep 0.5
  done
}

start_kubernetes() {
  start etcd --data-dir /run/etcd
  start containerd --config containerd.toml
  start kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs --advertise-address $ip \
    --token-auth-file tokens --service-cluster-ip-range 10.96.0.0/16 \
    --kubelet-preferred-address-types InternalIP --service-account-issuer https://kubernetes \
    --service-account-key-file key --service-account-signing-key-file key
  await kubectl get --raw /readyz
  start kube-controller-manager --kubeconfig config --leader-elect=false --secure-port 0 \
    --flex-volume-plugin-dir /var/lib/plugins
  start kube-scheduler --kubeconfig config --leader-elect=false --secure-port 0
  start kubelet --kubeconfig config --config kubelet.yaml --node-ip $ip
  start coredns
  install -d -m 700 volumes/v{1..8}/lost+found
  print_volumes | kubectl create --validate=false -f - > /dev/null
  await kubectl wait --for condition=Ready node/machine --timeout 5s
  start kube-proxy --kubeconfig config --conntrack-max-per-core 0 \
    --oom-score-adj "$(< /proc/self/oom_score_adj)"
  await timeout 2 bash -c ': < /dev/tcp/10.96.0.1/443'
}

# The script runs three times: outside, as process 1 of the new namespaces, and in the new cgroups.
case ${CLUSTER_STAGE:-outside} in
  outside)
    trap remove_cgroups EXIT
    create_cgroups
    CLUSTER_STAGE=namespaces CLUSTER_CGROUPS=${groups[*]} setpriv --pdeathsig KILL \
      unshare --net --mount --pid --uts --ipc --fork --kill-child --mount-proc "$0" "$@" &
    wait $!
    ;;
  namespaces)
    for group in $CLUSTER_CGROUPS; do echo $$ > "$group/cgroup.procs"; done
    CLUSTER_STAGE=cgroups exec unshare --cgroup "$0" "$@"
    ;;
  cgroups)
    [ $$ = 1 ]
    cd "$folder"
    mount_cgroups
    isolate
    configure
    start_kubernetes
    # This shell stays, to reap the processes of the containers.
    "${@:2}" &
    wait $!
    ;;
esac
