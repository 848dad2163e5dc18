# The needs of the steps in tiers.yaml. Each function provides something, or fails with advice as its last line.

unmet() {
  echo "$*" >&2
  exit 1
}

has() { command -v "$1" >/dev/null; }

# download COMMAND... tries a download three times.
download() { "$@" || { sleep 5 && "$@"; } || { sleep 20 && "$@"; }; }

# apt_get waits for its turn, because steps run at once and `apt-get update` does not wait for apt's own lock.
# A server that a package starts must not inherit the lock.
apt_get() { flock --close /var/lib/apt apt-get -qq "$@"; }

apt_update() { download apt_get update; }

# debian PACKAGE... installs the packages that are missing.
debian() {
  local package missing=()
  for package; do
    [ "$(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing+=("$package")
  done
  [ ${#missing[@]} -gt 0 ] || return 0
  has apt-get && [ "$(id -u)" = 0 ] || unmet "install Debian's ${missing[*]}, or their equivalents"
  apt_update || unmet "apt-get update failed"
  DEBIAN_FRONTEND=noninteractive download apt_get -o DPkg::Lock::Timeout=300 install -y --no-install-recommends "${missing[@]}" ||
    unmet "failed to install ${missing[*]}"
}

# conda_forge PACKAGE VERSION puts a package's programs at the end of the PATH.
conda_forge() {
  local dir
  need_micromamba "$1"
  dir=$(download go -C cmd/tests run ./tiers/conda "$1" "$2") || unmet "failed to install $1 $2 from conda-forge"
  PATH=$PATH:$dir
}

# need_micromamba WHAT says what it would install.
need_micromamba() { has micromamba || unmet "install micromamba (https://mamba.readthedocs.io), with which this step gets $* from conda-forge"; }

need_root() { [ "$(id -u)" = 0 ] || unmet "this step needs root"; }

# need_program PROGRAM [PACKAGE...] installs Debian's packages, by default the one of that name, unless it finds the program.
need_program() {
  has "$1" && return
  [ $# = 1 ] || shift
  debian "$@"
}

need_namespaces() {
  need_root
  need_program ip iproute2
}

# need_disk GIB checks the space in the temporary directory.
need_disk() {
  local dir=${TMPDIR:-/tmp}
  [ "$(df --output=avail -B 1G "$dir" | tail -n 1)" -ge "$1" ] || unmet "this step needs $1 GiB free in $dir; TMPDIR selects another directory"
}

need_helm() { has helm || conda_forge kubernetes-helm 4.2.0; }

# The suites install SeaweedFS themselves.
need_seaweedfs() { [ -n "${WEED_BIN:-}" ] || has weed || need_micromamba SeaweedFS; }

need_kubernetes() {
  need_program openssl
  [ -z "${KUBERNETES_PROGRAMS:-}" ] || return 0
  conda_forge kubernetes-server 1.34.3
  export KUBERNETES_PROGRAMS=${PATH##*:}
}

need_old_clients() { debian python3-etcd3 etcd-client nginx-light; }

need_patroni() {
  need_program patroni patroni python3-etcd python3-dnspython python3-psycopg2
  has postgres && return
  debian postgresql
  PATH=$PATH:$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
}

# need_debootstrap is for the suites that build a Debian system from this machine's apt sources.
need_debootstrap() {
  need_namespaces
  need_program wget
  has apt-get || unmet "this step needs Debian"
  apt_update || unmet "apt-get update failed"
}
