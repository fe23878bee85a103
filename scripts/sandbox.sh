# shellcheck shell=bash
# Functions for the tests that run systemd, Docker or Kubernetes. These programs act as the owner
# of a machine, so they get namespaces and cgroups of their own: no route out, no way to change the
# machine's sysctls, and nothing that outlives the test. It needs root on Linux with cgroups v1.

me=$(basename "$0")
fail() { echo "$me: FAILED: $*" >&2; exit 1; }
step() { echo "$me: $SECONDS s: $*"; }

# await WHAT COMMAND… repeats a command until it succeeds, for at most five minutes.
await() {
  local what=$1 end=$((SECONDS + 300))
  shift
  until "$@" >"$work/await.log" 2>&1; do
    [ $SECONDS -lt $end ] || fail "timeout: $what; the last attempt printed: $(tail -n 20 "$work/await.log")"
    sleep 1
  done
  step "$what"
}

# prepare creates the directory $work, and builds the package FORMAT into it. KEEP=yes keeps $work.
prepare() {
  [ "$(id -u)" = 0 ] || fail "this test needs root"
  [ -d /sys/fs/cgroup/memory ] || fail "this test needs cgroups v1; boot with systemd.unified_cgroup_hierarchy=0"
  scripts/setup
  scripts/need ip:iproute2
  work=$(mktemp -d /tmp/helios-sandbox.XXXXXX)
  chmod 755 "$work"
  groups=() child=""
  trap remove_sandbox EXIT
  trap 'exit 130' INT TERM HUP
  HELIOS_PG_BIN=$(scripts/postgres-bin)
  export work HELIOS_PG_BIN
  ARCHS=$(go env GOARCH) FORMATS=$1 scripts/packages "$work" >/dev/null
}

remove_sandbox() {
  trap '' INT TERM HUP
  if [ -n "$child" ]; then kill -KILL "$child" 2>/dev/null || true; fi
  for group in ${groups[@]+"${groups[@]}"}; do
    for _ in {1..100}; do # the kernel needs a moment to end the processes
      if find "$group" -depth -type d -exec rmdir {} + 2>/dev/null; then continue 2; fi
      sleep 0.1
    done
    echo "$me: cannot remove the cgroup $group" >&2
  done
  if [ "${KEEP:-}" = yes ]; then echo "$me: the logs are in $work"; else rm -rf "$work"; fi
}

# sandbox runs this script again, as the first process of the sandbox, with the argument "inside".
sandbox() {
  local controllers path dir
  while IFS=: read -r _ controllers path; do
    controllers=${controllers#name=}
    dir=/sys/fs/cgroup/${controllers:-unified}${path%/}
    [ -d "$dir" ] || continue
    mkdir "$dir/helios-$$"
    groups+=("$dir/helios-$$")
    if [ "$controllers" = cpuset ]; then
      cat "$dir/cpuset.cpus" >"$dir/helios-$$/cpuset.cpus"
      cat "$dir/cpuset.mems" >"$dir/helios-$$/cpuset.mems"
    fi
    # By default all processes of the sandbox together would get the CPU time of one process outside.
    if [ -e "$dir/helios-$$/cpu.shares" ]; then echo 10240 >"$dir/helios-$$/cpu.shares"; fi
  done </proc/self/cgroup
  (
    for dir in "${groups[@]}"; do echo $BASHPID >"$dir/cgroup.procs"; done
    exec unshare --net --mount --pid --cgroup --uts --ipc --fork --kill-child --mount-proc "scripts/$me" inside
  ) </dev/null &
  child=$!
  local status=0
  wait $child || status=$?
  child=""
  return $status
}

# overlay FROM TO shows the directory FROM at TO. Changes go to $work.
overlay() {
  local dir
  dir=$(mktemp -d "$work/overlay.XXXXXX")
  mkdir -m 755 "$dir"/{upper,work}
  mount -t overlay overlay -o "lowerdir=$1,upperdir=$dir/upper,workdir=$dir/work" "$2"
}

# furnish is the first call inside the sandbox.
furnish() {
  [ $$ = 1 ] || fail "the argument inside is only for the sandbox"
  local controllers dir pair
  unset DOCKER_HOST DOCKER_CONTEXT KUBECONFIG {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
  export HOME=$work/home
  mkdir "$HOME"
  mount --make-rshared / # unshare has cut the mounts off from the machine's
  for dir in /run /var/lib /var/log /opt /sys/fs/cgroup; do mount -t tmpfs -o mode=755 tmpfs $dir; done
  overlay /etc /etc
  while IFS=: read -r _ controllers _; do
    dir=/sys/fs/cgroup/${controllers#name=}
    case $controllers in
    "") mkdir "$dir/unified" && mount -t cgroup2 cgroup2 "$dir/unified" ;;
    name=*) mkdir "$dir" && mount -t cgroup -o "none,$controllers" cgroup "$dir" ;;
    *) mkdir "$dir" && mount -t cgroup -o "$controllers" cgroup "$dir" ;;
    esac
  done </proc/self/cgroup
  # These sysctls belong to the whole machine. The kubelet would write those that lack its values.
  for dir in /proc/sys/{vm,kernel,fs} /sys/module; do mount --bind -o ro "$dir" "$dir"; done
  for pair in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    [ -e "/proc/sys/${pair%=*}" ] || continue
    dir=$(mktemp /run/sysctl.XXXXXX)
    echo "${pair#*=}" >"$dir"
    mount --bind -o ro "$dir" "/proc/sys/${pair%=*}"
  done
  hostname sandbox
  ip link set lo up
}

# build_image starts a Docker engine, and builds the image helios from deploy/Containerfile and the
# archive. The base image is made of this machine's PostgreSQL, because no registry can be reached.
build_image() {
  mkdir "$work/archive"
  tar -x -C "$work/archive" --strip-components 1 -f "$work"/*.tar.gz
  export DOCKER_HOST=unix://$work/docker.sock
  dockerd --host "$DOCKER_HOST" --data-root "$work/docker" --bridge none --iptables=false --ip6tables=false --ip-masq=false >"$work/dockerd.log" 2>&1 &
  dockerd=$!
  await "Docker answers" docker version
  scripts/postgres-image postgres-here
  DOCKER_BUILDKIT=0 docker build --quiet --network none --build-arg BASE=postgres-here --file "$work/archive/deploy/Containerfile" --tag helios "$work/archive"
}
