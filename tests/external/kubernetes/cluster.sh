#!/usr/bin/env bash
# A real Kubernetes cluster of one node for tests. It pulls no image and has no route out.
#
#   cluster.sh DIR up             install the programs into DIR, and start the cluster
#   cluster.sh DIR load IMAGE     copy an image from Docker into the cluster
#   cluster.sh DIR run COMMAND…   run a command on the node: kubectl, helm, or a client of the pods
#   cluster.sh DIR dns-cache N    let CoreDNS keep answers and denials for N seconds (30 at first)
#   cluster.sh DIR down           end all its processes, and delete all but the programs
#
# Needs root, cgroup v1, micromamba, apt-get, containerd, runc, iptables, iproute2, cc and
# openssl. The cluster has its own namespaces for network, mounts, processes, host name, IPC and
# cgroups, so all of it ends with its first process. Network policies are stored, but not enforced.
set -euo pipefail
# run.sh calls this script. Lines 2 to 12 above are its usage message.
[ $# -ge 2 ] || { sed -n '2,12s/^# \?//p' "$0" >&2; exit 2; }
self=$(realpath "$0")
dir=$(realpath -m "$1")
action=$2
shift 2
state=$dir/state
node=10.244.0.1
export PATH=$dir/tools/bin:$PATH KUBECONFIG=$state/kubeconfig
export KUBECACHEDIR=$state/cache HELM_CACHE_HOME=$state/cache HELM_CONFIG_HOME=$state/helm

wait_for() { # wait_for WHAT COMMAND…
    local what=$1
    shift
    for _ in $(seq 180); do
        if "$@" >/dev/null 2>&1; then return; fi
        sleep 1
    done
    echo "$what did not start: see $state/logs" >&2
    exit 1
}

# Prints the PID of the cluster's init process. Fails if another process has reused that PID.
first_process() {
    local pid
    pid=$(cat "$state/pid" 2>/dev/null) && grep -qaF "$dir" "/proc/$pid/cmdline" 2>/dev/null && echo "$pid"
}

on_node() {
    local pid
    pid=$(first_process) || { echo "no cluster runs in $dir" >&2; return 1; }
    nsenter --target "$pid" --net --mount --uts --pid --wd="$PWD" -- "$@"
}

import_image() { on_node ctr --address "$state/containerd.sock" --namespace k8s.io images import "$1" >/dev/null; }

install_programs() {
    [ -x "$dir/tools/bin/kubelet" ] || micromamba create --quiet --yes --prefix "$dir/tools" \
        --channel conda-forge 'kubernetes-server=1.34' 'kubernetes-client=1.34' kubernetes-helm etcd coredns
    [ -d "$dir/cni" ] || (
        cd "$dir" && apt-get download -qq containernetworking-plugins
        dpkg -x containernetworking-plugins_*.deb cni && rm containernetworking-plugins_*.deb
    )
}

# Builds the `pause` image, whose process holds a pod's namespaces.
write_pause_image() (
    mkdir "$state/pause" && cd "$state/pause"
    cc -static -Os -o pause -x c - <<'C'
#include <signal.h>
#include <unistd.h>
static void end(int number) { (void)number; _exit(0); }
int main(void) {
    signal(SIGTERM, end);
    signal(SIGINT, end);
    signal(SIGCHLD, SIG_IGN);
    for (;;) pause();
}
C
    tar --mode=755 -cf layer.tar pause
    printf '{"architecture":"%s","os":"linux","config":{"Entrypoint":["/pause"]},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
        "$(dpkg --print-architecture)" "$(sha256sum <layer.tar | cut -d' ' -f1)" >config.json
    echo '[{"Config":"config.json","RepoTags":["pause:local"],"Layers":["layer.tar"]}]' >manifest.json
    tar -cf ../pause.tar manifest.json config.json layer.tar
)

write_configuration() (
    cd "$state"
    openssl req -x509 -newkey rsa:2048 -noenc -days 30 -subj /CN=kubernetes -keyout api.key -out api.crt \
        -addext "subjectAltName=IP:$node" 2>/dev/null
    openssl rand -hex 16 >token
    echo "$(cat token),admin,admin,system:masters" >tokens.csv
    cat >kubeconfig <<YAML
apiVersion: v1
kind: Config
current-context: test
clusters: [{ name: test, cluster: { server: "https://$node:6443", certificate-authority: "$state/api.crt" } }]
users: [{ name: admin, user: { token: "$(cat token)" } }]
contexts: [{ name: test, context: { cluster: test, user: admin } }]
YAML
    chmod 600 kubeconfig token tokens.csv

    cat >containerd.toml <<TOML
version = 2
root = "$state/containerd"
state = "/run/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[grpc]
address = "$state/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:local"
# Pods get no better protection from the OOM killer than the other processes of the host.
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "$dir/cni/usr/lib/cni", conf_dir = "$state/cni" }
TOML

    # The plugin assigns addresses round-robin, so a new pod gets a new one.
    cat >cni/pods.conflist <<JSON
{ "cniVersion": "0.4.0", "name": "pods", "plugins": [{
  "type": "bridge", "bridge": "pods", "isGateway": true,
  "ipam": { "type": "host-local", "subnet": "10.244.0.0/24", "routes": [{ "dst": "0.0.0.0/0" }] } }] }
JSON

    cat >kubelet.yaml <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix://$state/containerd.sock
# Only the node and its pods reach this port.
address: $node
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
cgroupDriver: cgroupfs
clusterDNS: [$node]
clusterDomain: cluster.local
resolvConf: ""
failSwapOn: false
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
protectKernelDefaults: true
volumePluginDir: $state/plugins
# The disk is the host's, and a deleted image cannot be pulled again.
evictionHard: { memory.available: 100Mi }
imageGCHighThresholdPercent: 100
YAML

    printf '%s\n' "nameserver $node" "search default.svc.cluster.local svc.cluster.local cluster.local" >resolv.conf
    write_corefile 30
)

write_corefile() { # write_corefile SECONDS: how long answers and denials are cached
    cat >"$state/Corefile" <<CORE
.:53 {
    bind $node
    errors
    reload 2s 1s
    kubernetes cluster.local in-addr.arpa {
        kubeconfig $KUBECONFIG test
        ttl $1
    }
    cache $1 {
        success 1000 $1 0
        denial 1000 $1 0
    }
}
CORE
}

# Prints the manifests of directory-backed volumes. Their type is `local`, because the kubelet does
# not apply fsGroup to `hostPath` volumes.
volumes() {
    cat <<YAML
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: { name: local, annotations: { storageclass.kubernetes.io/is-default-class: "true" } }
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
YAML
    for number in $(seq 40); do
        mkdir -p "$state/volumes/$number/lost+found"
        cat <<YAML
---
apiVersion: v1
kind: PersistentVolume
metadata: { name: volume-$number }
spec:
  storageClassName: local
  capacity: { storage: 20Gi }
  accessModes: [ReadWriteOnce]
  local: { path: "$state/volumes/$number" }
  nodeAffinity:
    required:
      nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/hostname, operator: In, values: [node] }] }]
YAML
    done
}

# Moves this process into a new cgroup below its current one, whose limits therefore still apply.
enter_own_cgroups() {
    local controllers path parent own
    while IFS=: read -r _ controllers path; do
        controllers=${controllers#name=}
        parent=/sys/fs/cgroup/${controllers:-unified}${path%/}
        [ -d "$parent" ] || continue
        own=$parent/kubernetes-$$
        mkdir "$own" && echo "$own" >>"$state/cgroups"
        if [ "$controllers" = cpuset ]; then
            cat "$parent/cpuset.cpus" >"$own/cpuset.cpus"
            cat "$parent/cpuset.mems" >"$own/cpuset.mems"
        fi
        echo $$ >"$own/cgroup.procs"
    done <<<"$(cat /proc/$$/cgroup)"
}

# The kubelet and containerd have fixed paths, and must see neither the host's files nor its cgroups.
isolate() {
    local controllers directory setting copy interface
    findmnt --list --noheadings --output TARGET | { grep -E '^/(run|var/lib)/' || true; } | sort -r |
        xargs -r umount --lazy --no-mtab

    mount -t tmpfs tmpfs /run
    mount --bind "$state/lib" /var/lib
    mount --bind "$state/logs" /var/log
    mount --bind "$state/resolv.conf" /etc/resolv.conf

    umount --lazy /sys
    mount -t sysfs sysfs /sys
    mount -t tmpfs tmpfs /sys/fs/cgroup
    while IFS=: read -r _ controllers _; do
        directory=${controllers#name=}
        directory=/sys/fs/cgroup/${directory:-unified}
        mkdir "$directory"
        case $controllers in
            '') mount -t cgroup2 cgroup2 "$directory" ;;
            name=*) mount -t cgroup -o "none,$controllers" cgroup "$directory" ;;
            *) mount -t cgroup -o "$controllers" cgroup "$directory" ;;
        esac
    done </proc/self/cgroup

    # The kubelet would change these sysctls for the whole host, so give it private copies.
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        copy=$(mktemp -p /run)
        echo "${setting#*=}" >"$copy"
        mount --bind "$copy" "/proc/sys/${setting%=*}"
    done

    mount --make-rshared /
    hostname node
    ip link set lo up
    ip link add pods address 02:00:00:00:00:01 type bridge
    ip address add $node/24 dev pods
    ip link set pods up
    ip route add 10.96.0.0/24 dev pods
    # This route would make the node send ICMP redirects to pods. They use up the rate limit for
    # ICMP errors, by which a Service without endpoints refuses a connection.
    for interface in all pods; do echo 0 >/proc/sys/net/ipv4/conf/$interface/send_redirects; done
}

start() { "$@" >"$state/logs/$1.log" 2>&1 & }

run_node() {
    isolate

    start containerd --config "$state/containerd.toml"
    start etcd --data-dir "$state/etcd" --unsafe-no-fsync --log-level warn
    start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $node --bind-address $node \
        --service-cluster-ip-range 10.96.0.0/24 --authorization-mode RBAC --anonymous-auth=false \
        --token-auth-file "$state/tokens.csv" --tls-cert-file "$state/api.crt" \
        --tls-private-key-file "$state/api.key" --service-account-issuer kubernetes \
        --service-account-key-file "$state/api.key" --service-account-signing-key-file "$state/api.key" \
        --kubelet-preferred-address-types InternalIP
    wait_for "the API server" kubectl get --raw /readyz

    start kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
        --root-ca-file "$state/api.crt" --service-account-private-key-file "$state/api.key" \
        --flex-volume-plugin-dir "$state/plugins"
    start kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
    start kubelet --config "$state/kubelet.yaml" --kubeconfig "$KUBECONFIG" --node-ip $node
    # Zeros leave the host's settings for connection tracking as they are.
    start kube-proxy --kubeconfig "$KUBECONFIG" --oom-score-adj 0 \
        --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
    start coredns -conf "$state/Corefile"
    wait
}

case $action in
    up)
        [ ! -e "$state" ] || { echo "$state exists: run \`down\` first" >&2; exit 1; }
        [ -d /sys/fs/cgroup/memory ] || { echo "this script needs cgroup v1" >&2; exit 1; }
        mkdir -p "$dir" && install_programs
        mkdir -p "$state"/{logs,lib,cni}

        write_pause_image
        write_configuration
        setsid "$self" "$dir" _unshare </dev/null >"$state/logs/node.log" 2>&1 &
        wait_for "the node" on_node kubectl wait --for condition=Ready node/node --timeout 1s
        import_image "$state/pause.tar"
        volumes | on_node kubectl apply --filename - >/dev/null
        wait_for "the controller manager" on_node kubectl get serviceaccount default
        on_node kubectl get nodes --output wide
        ;;
    _unshare)
        enter_own_cgroups
        exec unshare --net --mount --uts --ipc --cgroup --pid --kill-child --propagation private "$self" "$dir" _node
        ;;
    _node)
        # /proc is still the host's, and shows this process's PID on the host.
        read -r pid _ </proc/self/stat
        echo "$pid" >"$state/pid"
        mount -t proc proc /proc
        run_node
        ;;
    load)
        docker save --output "$state/image.tar" "$1"
        import_image "$state/image.tar"
        rm "$state/image.tar"
        ;;
    run) on_node "$@" ;;
    dns-cache) write_corefile "$1" ;;
    down)
        if pid=$(first_process); then
            kill -KILL "$pid"
            while [ -e "/proc/$pid" ]; do sleep 0.2; done
            sleep 1
        fi
        if [ -f "$state/cgroups" ]; then
            while read -r own; do
                [ ! -d "$own" ] || find "$own" -depth -type d -exec rmdir {} +
            done <"$state/cgroups"
        fi
        rm -rf --one-file-system "$state"
        ;;
    *) echo "unknown action: $action" >&2; exit 2 ;;
esac
