# shellcheck shell=bash
# A Kubernetes with one machine, DNS and three volumes, inside the sandbox of sandbox.sh.

# start_kubernetes returns when pods can start. They get the images in $work/images.tar.
start_kubernetes() {
  local node=10.88.0.1 dir=$work/kubernetes token n
  mkdir -m 700 "$dir" "$dir/cni"
  ip link add cni0 type bridge
  ip link set cni0 address 02:00:00:00:00:01 up # otherwise the address changes with the pods
  ip address add $node/24 dev cni0

  cat >"$dir/cni/10.conflist" <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "ipam": {"type": "host-local", "subnet": "10.88.0.0/24"}}]}
END
  cat >"$dir/containerd.toml" <<END
version = 2
root = "$work/containerd"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "registry.invalid/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
disable_hugetlb_controller = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$dir/cni"}
END
  containerd --config "$dir/containerd.toml" >"$dir/containerd.log" 2>&1 &

  token=$(openssl rand -hex 16)
  echo "$token,admin,admin,system:masters" >"$dir/tokens"
  openssl genrsa -out "$dir/accounts.key" 2048 2>/dev/null
  nice etcd --data-dir /var/lib/etcd >"$dir/etcd.log" 2>&1 &
  nice kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir "$dir" --token-auth-file "$dir/tokens" --advertise-address $node \
    --service-account-key-file "$dir/accounts.key" --service-account-signing-key-file "$dir/accounts.key" --service-account-issuer https://$node \
    --service-cluster-ip-range 10.96.0.0/24 --kubelet-preferred-address-types InternalIP >"$dir/apiserver.log" 2>&1 &
  export KUBECONFIG=$dir/kubeconfig
  cat >"$KUBECONFIG" <<END
{apiVersion: v1, kind: Config, current-context: here,
 clusters: [{name: here, cluster: {server: "https://$node:6443", certificate-authority: $dir/apiserver.crt}}],
 users: [{name: admin, user: {token: "$token"}}],
 contexts: [{name: here, context: {cluster: here, user: admin}}]}
END
  sed -i '1i ---' "$KUBECONFIG" # otherwise the file is read as JSON
  await "containerd has the images" ctr --namespace k8s.io images import "$work/images.tar"
  await "the API server is ready" kubectl get --raw /readyz
  nice kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 --flex-volume-plugin-dir "$dir/plugins" >"$dir/controllers.log" 2>&1 &
  nice kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 >"$dir/scheduler.log" 2>&1 &

  # Answers are cached for 30 seconds, also those for names that do not exist, as kubeadm sets it up.
  cat >"$dir/Corefile" <<END
cluster.local {
  kubernetes {
    kubeconfig $KUBECONFIG here
    ttl 30
  }
  cache 30
}
. {
  template ANY ANY {
    rcode NXDOMAIN
  }
}
END
  coredns -conf "$dir/Corefile" >"$dir/coredns.log" 2>&1 &
  rm -f /etc/resolv.conf
  printf 'nameserver %s\nsearch cluster.local\noptions ndots:5\n' $node >/etc/resolv.conf

  cat >"$dir/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: []
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
failSwapOn: false
makeIPTablesUtilChains: false
oomScoreAdj: 0
protectKernelDefaults: true # fail rather than write a sysctl
volumePluginDir: $dir/plugins
clusterDNS: [$node]
clusterDomain: cluster.local
resolvConf: ""
END
  kubelet --config "$dir/kubelet.yaml" --kubeconfig "$KUBECONFIG" --node-ip $node >"$dir/kubelet.log" 2>&1 &
  await "the machine is ready" kubectl wait --for condition=Ready node/sandbox --timeout 5s

  for n in 0 1 2; do
    mkdir -p "$work/volumes/$n"
    kubectl create --filename - <<END
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$n}
spec:
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  local: {path: $work/volumes/$n}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}
END
  done
}
