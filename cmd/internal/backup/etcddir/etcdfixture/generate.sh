#!/bin/bash
# Writes testdata/etcd-MAJOR.MINOR.tar.gz with a real etcd. fixture.go describes the contents.
#
# Usage: generate.sh ETCD ETCDCTL ETCDUTL
# Give absolute paths. For etcd 3.4, ETCDUTL is its etcdctl. Needs GNU tar and coreutils.
set -euo pipefail
etcd=$1 etcdctl=$2 etcdutl=$3
version=$("$etcd" --version | sed -n 's/^etcd Version: //p')
archive=$(realpath "$(dirname "$0")")/testdata/etcd-${version%.*}.tar.gz
work=$(mktemp -d) pid= user=
trap '[ -z "$pid" ] || stop KILL; rm -rf "$work"' EXIT
cd "$work"
mkdir out
echo "$version" >out/version

ctl() { "$etcdctl" --endpoints unix://client:1 --dial-timeout 60s --command-timeout 60s ${user:+--user "$user:pw"} "$@"; }
start() {
	rm -f client:1 peer:1
	"$etcd" --name solo --data-dir data --bcrypt-cost 4 --initial-cluster solo=unix://peer:1 \
		--listen-client-urls unix://client:1 --advertise-client-urls unix://client:1 \
		--listen-peer-urls unix://peer:1 --initial-advertise-peer-urls unix://peer:1 "$@" 2>log &
	pid=$!
	ctl get ready || { cat log >&2; exit 1; }
}
stop() { kill "-$1" "$pid" && wait "$pid" || true; pid=; }
grant() { ctl lease grant 100000 | cut -d' ' -f2; }
refused() { if ctl "$@"; then exit 1; fi; }
restore() { "$etcdutl" snapshot restore out/snapshot.db --data-dir "out/$1" "${@:2}"; }

start --snapshot-count 5
for key in a b c d e a b; do ctl put $key "first $key"; done
revoked=$(grant)
ctl put revoked x --lease "$revoked"
stop TERM
cp data/member/snap/db out/early.db

# The long interval leaves the last writes only in the WAL.
start --backend-batch-interval 1h
ctl del c e
ctl compact 5
ctl lease revoke "$revoked"
refused put orphan x --lease "$revoked"
ctl put leased x --lease "$(grant)"
printf 'value("a") = "first a"\n\nput z then\nput y then\ndel b\n\nput z else\n\n' | ctl txn
ctl user add root:pw
ctl user grant-role root root
ctl user add alice:pw
ctl role add app
ctl role grant-permission app readwrite app/ --prefix
ctl user grant-role alice app
ctl auth enable
user=alice
ctl put app/1 allowed
refused put secret denied
user=root
ctl put a last
ctl get '' --prefix -w json >out/keys.json
stop KILL
cp -r data out/killed

start
ctl snapshot save out/snapshot.db
ctl member add other --learner --peer-urls unix://other:1
stop TERM
cp -r data out/clustered

for name in a b; do
	restore restored-$name --name $name --initial-advertise-peer-urls unix://$name:1 --initial-cluster a=unix://a:1,b=unix://b:1
done
if [ "${version%.*}" != 3.4 ]; then
	restore bumped --bump-revision 50 --mark-compacted --initial-advertise-peer-urls unix://peer:1 --initial-cluster default=unix://peer:1
fi

# Drop most of the preallocated space.
find out -name '*.tmp' -delete
find out -name '*.wal' -exec truncate -s 16K {} +
find out -name '*db' -size +1M -exec truncate -s 128K {} +
tar -C out --sort=name --owner=0 --group=0 --mtime=@0 -c . | gzip -9 >"$archive"
