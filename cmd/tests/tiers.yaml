# The tiers of all tests. .ci/run runs the steps under "ci", make release-check those under "release", and
# make long-check those under "long", in order.
# A rule in cmd/internal/testonly/rules fails for a program or a test of this module that no step runs.
#
#   name        selects the step on the command line, and names its log
#   run         commands for bash, in the repository's root. Suites need -v, which shows what they skip, and -count=1,
#               since the test cache would not notice that braid has changed.
#   needs       functions of tiers/needs.sh, without "need_". They install or check what the step needs.
#   limit       time after which the step is stopped. It detects a hang, and allows for empty caches.
#   skips       regular expression for the reasons by which tests may skip. Any other skip makes the step incomplete.
#   remarks     regular expression for output that the final table repeats, beside missed targets and skips
#   lane        the next steps do not wait for this one, unless they are in the same lane
#   alone       this step waits for all lanes

ci:
  - name: build
    run: make build
    limit: 15m
  - name: gofmt
    run: .ci/gofmt
    limit: 5m
  - name: generated
    needs: [program protoc protobuf-compiler]
    run: .ci/generated
    limit: 10m
  # These only plan the builds, which shows that the patches of the runtime still apply.
  - name: dilate
    run: test "$(go env GOOS)/$(go env GOARCH)" != linux/amd64 || cmd/dist/dilate 8 bin/braid-x8 -pgo=off -n 2>&1 | tail -n 3
    limit: 5m
  - name: marked
    run: cmd/dist/marked bin/braid-marked -pgo=off -n 2>&1 | tail -n 3
    limit: 5m
  # Tests mostly wait, so the work that only needs CPU runs beside them at the lowest priority.
  - name: static
    run: nice -n 19 .ci/static
    limit: 80m
    lane: static
  # The models run only if they have changed.
  - name: model
    needs: [program spin, program gcc gcc libc6-dev]
    run: nice -n 19 .ci/model
    limit: 80m
    lane: static
  - name: test
    run: make test
    limit: 45m
  # With empty caches, building these would use up the time of the tests that need them. The older release is the one
  # that a rolling upgrade refuses.
  - name: programs
    run: go -C cmd/tests run ./etcdbin/build previous 0.8
    limit: 45m

  # One short run of each kind of process test, in three sequences. The release check runs these suites whole.
  - name: membership
    run: go -C cmd/tests test -v -count=1 -short -timeout 20m -parallel 4 -run 'TestLifecycle$|TestReplaceAndRemove$|TestJoin$|TestUpgrade$|TestOldData$|TestOldPeer|TestTrustFilesThatRefuseNobody$|TestRevokedMemberGetsNoMoreData$|TestJoinMistakes$|TestRemovalComparesFirst$' ./suites/membership
    limit: 25m
    lane: members
  - name: recovery
    run: go -C cmd/tests test -v -count=1 -timeout 10m -run 'TestCommand$' ./suites/recovery
    limit: 15m
    lane: members
  - name: generations
    needs: [root, program setpriv util-linux]
    run: go -C cmd/tests test -v -count=1 -timeout 10m -parallel 4 ./suites/generations
    limit: 15m
    lane: members
  - name: chart
    needs: [helm, namespaces]
    run: go -C cmd/tests test -v -count=1 -p 1 -timeout 10m ./suites/helm ./suites/chart -enable
    limit: 15m
    lane: members
  - name: zones
    needs: [root]
    run: go -C cmd/tests test -v -count=1 -timeout 10m -run 'TestDoctorZones$' ./suites/doctor -enable
    limit: 15m
    lane: members
  - name: standby
    run: go -C cmd/tests test -v -count=1 -timeout 10m -parallel 6 -run 'TestClients$|TestResume$|TestDeletedUserReadsNoLaterRevision$|TestUnconfirmedRevisions$' ./suites/standby
    skips: needs -long
    limit: 15m
    lane: members
  - name: harness
    run: go -C cmd/tests test -v -count=1 -timeout 10m ./elections ./etcdbin ./fault ./netns ./proc ./scrape ./target ./testcluster ./tiers ./suites/large
    skips: needs -(scale|copysets)|needs namespaces
    limit: 10m
    lane: members
  - name: comparisons
    needs: [program fuse-overlayfs]
    run: go -C cmd/tests test -v -count=1 -short -p 1 -timeout 10m ./suites/differential ./suites/process ./history ./suites/soak
    skips: slow or timing-dependent|tests the harness against etcd|mounting|no IPv6 loopback|needs -power-cuts
    limit: 20m
    lane: data
  - name: pitr
    run: go -C cmd/tests test -v -count=1 -short -timeout 10m -run 'TestToTime$|TestCopiesKeepALeaseRetired$|TestNumberOfReplicasReturns$|TestReleasedBackups$|TestRestart(After|Keeps|OfAn)' ./suites/pitr
    skips: slow or timing-dependent
    limit: 15m
    lane: data
  - name: s3
    needs: [seaweedfs]
    run: go -C cmd/tests test -v -count=1 -timeout 10m -run 'TestPlain$|TestEncrypted$' ./suites/s3
    limit: 15m
    lane: data
  - name: cases
    run: go -C cmd/tests test -v -count=1 -timeout 10m -run 'TestPartition$|TestRestartKeepsClients$|TestTxnAllOrNothing$|TestRevokedWatchEnds$|TestRoleChangesDoNotCrashClientv3$|TestKeysOnlyNamesTheLease$|TestNewestRevision$' ./suites/cases
    skips: network namespaces cannot be made
    limit: 15m
  - name: clients
    run: go -C cmd/tests test -v -count=1 -short -timeout 10m -parallel 7 ./suites/clients
    limit: 15m
  - name: failover
    run: go -C cmd/tests test -v -count=1 -short -timeout 10m -parallel 8 ./suites/failover
    skips: slow or timing-dependent
    limit: 15m
  - name: locks
    run: go -C cmd/tests test -v -count=1 -timeout 10m -parallel 4 ./suites/locks
    limit: 15m
  - name: tenants
    run: go -C cmd/tests test -v -count=1 -short -p 1 -timeout 10m ./suites/quotas ./suites/usage
    skips: slow or timing-dependent|needs -(cost|keys)
    limit: 15m
  - name: applications
    needs: [program npm]
    run: go -C cmd/tests test -v -count=1 -short -timeout 10m ./suites/applications
    skips: needs -enable
    limit: 15m
  - name: leases
    run: go -C cmd/tests test -v -count=1 -timeout 10m ./suites/leases
    skips: needs -long
    limit: 15m
  - name: limits
    needs: [root]
    run: go -C cmd/tests test -v -count=1 -timeout 10m -run 'TestMemory$|TestFlippedByteHeals$|TestDiskFull$' ./suites/limits
    limit: 15m

# Few rounds and small sizes. The full ones, and the comparisons with etcd under bad conditions, are under "long".
release:
  - name: build
    run: make build
    limit: 15m
  # With empty caches, building the releases would use up the time of the tests that need them.
  - name: programs
    run: |
      go -C cmd/tests run ./etcdbin/build
      go -C cmd/tests run ./etcdbin/build -released
    limit: 45m

  # Suites that mostly wait
  # One test at a time, since some have time limits of their own that a second one can make them exceed.
  - name: etcd-e2e
    needs: [namespaces, program curl]
    run: JOBS=1 make etcd-e2e
    remarks: '^FAIL: \S+|^\d+ passed, .* unexpected failures'
    limit: 3h
    lane: etcd
  - name: etcd-common
    needs: [namespaces, program curl]
    run: make etcd-common
    remarks: '^common: \d+ passed, \d+ failed, [1-9]\d* skipped'
    limit: 2h
    lane: etcd
  - name: etcd-clients
    needs: [namespaces]
    run: make etcd-clients
    limit: 1h
    lane: etcd
  - name: doctor
    needs: [root, program strace]
    run: make doctor
    limit: 40m
    lane: etcd
  - name: monitoring
    needs: [root, program strace, program prometheus, program promtool]
    run: make monitoring
    limit: 40m
    lane: etcd
  - name: status-page
    needs: [root, program chromium, program chromedriver chromium-driver, program certutil libnss3-tools, program openssl]
    run: make status-page
    limit: 40m
    lane: etcd

  # Kubernetes' loads have fixed ports, and the installations share bin/dist. The long check has their other tests.
  # The first step builds Kubernetes from source once, unless KUBERNETES_PROGRAMS is set.
  - name: kubernetes
    needs: [program curl, program openssl]
    run: |
      go -C cmd/tests test -v -count=1 ./suites/kubernetes
      make kubernetes ARGS='-n 2000 -pods 30 -duration 8m load load2 controllers consistency'
      make kubernetes ARGS='-kill -n 2000 -pods 30 load controllers'
    limit: 3h
    lane: kubernetes
  - name: kubernetes-storage
    run: make kubernetes ARGS='-skip ^TestCompact$$ storage'
    remarks: '\S+: \d+ passed, \d+ failed, \d+ skipped'
    limit: 90m
    lane: kubernetes
  - name: undo
    needs: [kubernetes]
    run: go -C cmd/tests test -v -count=1 -timeout 20m -run 'TestUndoNamespaceDeletion$' ./suites/sharing -enable
    limit: 30m
    lane: kubernetes
  - name: systemd
    needs: [debootstrap]
    run: make systemd ARGS='-run TestUpgradeAndRollBack$$'
    limit: 90m
    lane: kubernetes
  - name: helm
    needs: [debootstrap, micromamba Kubernetes, program openssl]
    run: go -C cmd/tests test -v -count=1 -timeout 90m -run 'TestLifecycle$' ./suites/helm/cluster -enable
    limit: 3h
    lane: kubernetes
  - name: rollout
    needs: [helm, kubernetes]
    run: go -C cmd/tests test -v -count=1 -timeout 60m ./suites/helm/rollout -enable
    limit: 70m
    lane: kubernetes
  - name: kubeadm
    needs: [debootstrap, micromamba Kubernetes]
    run: |
      make dist PLATFORMS="linux/$(go env GOARCH)"
      go -C cmd/tests test -v -count=1 -timeout 90m -run 'TestImage$' ./suites/kubeadm -enable
    limit: 3h
    lane: kubernetes

  # Backups, standbys and programs of other projects
  - name: migration
    needs: [kubernetes, patroni, program haproxy, program socat]
    run: make migration ARGS='-run . -mib 50 -settle 5s'
    limit: 1h
    lane: programs
  - name: standby
    run: |
      go -C cmd/tests run ./etcdbin/build -older
      go -C cmd/tests test -v -count=1 ./randomhistory
      make standby ARGS=-v
    skips: needs -measure|see TestCompactionAfterLargeDeletion
    limit: 90m
    lane: programs
  - name: pitr
    needs: [seaweedfs]
    run: make pitr ARGS=-v
    skips: needs -pitr.measure
    limit: 70m
    lane: programs
  - name: applications
    needs: [program npm, micromamba the applications]
    run: make applications
    limit: 70m
    lane: programs
  - name: operator-day
    run: go -C cmd/tests test -v -count=1 -timeout 30m ./suites/operatorday
    limit: 40m
    lane: programs

  # The simulation only needs CPU, so it has the lowest priority. The seeds are new each time, and half of them have
  # harsh faults.
  - name: sim
    run: nice -n 19 cmd/dist/go test -pgo=off ./cmd/internal/testonly/sim -v -count=1 -timeout 0 -run 'TestSeeds$' -sim.keepgoing -sim.each 4 -sim.fresh
    remarks: '\d+ seeds from \d+'
    limit: 2h
    lane: compute
  # This only shows that the micro-benchmarks still run.
  - name: benchmarks
    run: nice -n 19 make bench BENCHTIME=1x ARGS=-pgo=off
    limit: 1h
    lane: compute
  - name: mutants
    run: nice -n 19 make mutants
    limit: 2h
    lane: compute

  - name: test-long
    run: make test-long
    limit: 45m
  - name: tenants
    needs: [root]
    run: go -C cmd/tests test -v -count=1 -p 1 -timeout 30m ./suites/quotas ./suites/usage
    skips: needs -(cost|keys)
    limit: 1h
  - name: limits
    needs: [root]
    run: go -C cmd/tests test -v -count=1 -timeout 60m ./suites/limits -slow
    limit: 70m

  # The API and the stored data, also across releases
  - name: differential
    run: go -C cmd/tests run ./suites/differential -n 20000 -out "$PWD/bin"
    limit: 1h
  - name: generations
    needs: [root, program setpriv util-linux]
    run: go -C cmd/tests test -v -count=1 -timeout 20m -parallel 4 ./suites/generations -all
    limit: 30m
  - name: process
    needs: [root, program fuse-overlayfs]
    run: go -C cmd/tests test -v -count=1 -p 1 -timeout 30m ./suites/process ./history ./suites/soak ./suites/differential ./suites/secrets
    skips: needs -power-cuts
    limit: 1h
  - name: leases
    needs: [root]
    run: go -C cmd/tests test -v -count=1 -timeout 20m ./suites/leases -long
    limit: 30m
  # These mostly wait for elections and etcd's strict checks, so more run at once than there are cores.
  - name: membership
    run: go -C cmd/tests test -v -count=1 -timeout 20m -parallel 4 ./suites/membership
    limit: 25m
  - name: recovery
    run: go -C cmd/tests test -v -count=1 -timeout 10m -parallel 6 ./suites/recovery
    limit: 15m
  - name: locks
    run: go -C cmd/tests test -v -count=1 -timeout 20m -parallel 4 ./suites/locks -rounds 5
    remarks: '-seed \d+'
    limit: 30m
  - name: cases
    needs: [namespaces]
    run: go -C cmd/tests test -v -count=1 -timeout 20m ./suites/cases
    skips: needs -full
    limit: 30m
  - name: clients
    needs: [program npm, old_clients]
    run: go -C cmd/tests test -v -count=1 -timeout 20m ./suites/clients
    limit: 30m
  # With TLS and a password, as a user without the root role
  - name: production
    needs: [namespaces]
    run: |
      go -C cmd/tests test -v -count=1 -timeout 20m ./suites/cases -production
      go -C cmd/tests test -v -count=1 -timeout 20m ./suites/cases -production -etcd -run 'Restart|Token|Reattach'
      go -C cmd/tests test -v -count=1 -timeout 20m ./suites/cases -etcd -run TxnAll
    skips: etcd has no regions|on etcd,|needs -full
    limit: 1h

  # Faults
  - name: availability
    needs: [namespaces, program strace]
    run: go -C cmd/tests test -v -count=1 -timeout 20m ./suites/availability
    limit: 30m
  - name: second-failures
    needs: [namespaces]
    run: go -C cmd/tests test -v -count=1 -timeout 20m -parallel 8 ./suites/failover
    limit: 30m

  # Steps that need the machine to themselves
  # With the race detector, clusters need both cores to keep their leaders.
  - name: race
    run: make race
    limit: 45m
    alone: true
  # A mount namespace that another step creates would keep a copy of the power cuts' mounts, and so their devices busy.
  - name: robustness
    needs: [root, program strace, program mkfs.ext4 e2fsprogs]
    run: |
      go -C cmd/tests test -v -count=1 -timeout 10m -run PowerCut ./suites/soak -power-cuts
      make robustness ARGS='-rounds 8'
      make robustness ARGS='-power-cuts -rounds 3'
    limit: 1h
    alone: true
  # A round counts only with 100 writes a second, which these clusters do not reach beside other steps.
  - name: etcd-robustness
    needs: [namespaces, program strace]
    run: |
      go -C cmd/tests test -v -count=1 -timeout 20m ./suites/etcdrobustness
      make etcd-robustness ARGS='-rounds 4'
      make etcd-robustness ARGS='-nodes 5 -rounds 1 -churn'
    limit: 1h
    alone: true
  # It saturates the machine, and its small nodes are slower on a slower one.
  - name: overload
    run: go -C cmd/tests test -v -count=1 -timeout 10m ./suites/overload
    skips: nodes that lack CPU
    limit: 15m
    alone: true
  # This storage test allows a compaction only 100 ms.
  - name: kubernetes-compact
    run: make kubernetes ARGS='-run ^TestCompact$$ storage'
    remarks: '\S+: \d+ passed, \d+ failed, \d+ skipped'
    limit: 90m
    alone: true
  # Its clients never pause, so they can starve other steps. It always builds its test from source, once.
  - name: kubernetes-model
    run: make kubernetes ARGS=linearizability
    remarks: '\S+: \d+ passed, \d+ failed, \d+ skipped'
    limit: 90m
    alone: true

# Run a step when its subject has changed. The comments name the subjects.
long:
  # The gateway and the router
  - name: differential
    run: go -C cmd/tests run ./suites/differential -n 100000 -out "$PWD/bin"
    limit: 1h
  - name: cases
    needs: [namespaces]
    run: go -C cmd/tests test -v -count=1 -timeout 60m ./suites/cases -full
    limit: 70m
  - name: locks
    run: go -C cmd/tests test -v -count=1 -timeout 60m -run TestContract ./suites/locks -rounds 50
    remarks: '-seed \d+'
    limit: 70m
  - name: kubernetes
    needs: [program curl, program openssl]
    run: |
      make kubernetes ARGS='load load2 controllers consistency'
      make kubernetes ARGS='-kill load controllers'
    limit: 3h
  # The release check runs these on the large cluster.
  - name: small-clusters
    needs: [namespaces]
    run: |
      SMALL=1 make etcd-clients
      SMALL=1 make kubernetes ARGS=storage
    limit: 2h

  # Admission, background work, authorization and limits
  - name: overload
    needs: [root]
    run: make overload
    limit: 45m
  - name: operations
    needs: [root]
    run: make overload ARGS='-operations -release previous'
    limit: 3h
  - name: production
    needs: [root, program npm, micromamba the applications]
    run: |
      make applications ARGS=-production
      make overload ARGS=-production
    skips: etcd has no regions|on etcd,
    limit: 2h
  - name: quotas
    needs: [root]
    run: go -C cmd/tests test -v -count=1 -timeout 30m ./suites/quotas -cost 10
    limit: 40m
  - name: sharing
    needs: [kubernetes]
    run: go -C cmd/tests test -v -count=1 -timeout 30m ./suites/sharing -enable
    limit: 45m

  # Storage, counts and memory
  - name: usage
    needs: [disk 10]
    run: go -C cmd/tests test -v -count=1 -timeout 60m ./suites/usage -keys 10000000
    limit: 70m
  - name: limits
    needs: [root, disk 20]
    run: >-
      go -C cmd/tests test -v -count=1 -timeout 2h ./suites/limits -skip TestSlowClients
      -disk-nodes 3 -disk-bytes 400000000 -disk-writers 200 -disk-values 3000 -small-disk-bytes 64000000
      -burst-puts 1000 -page-budget-mib 2048 -backup-mib 2048 -backup-restore-nodes 1
      -memory-cgroup -memory-data-mib 5120 -memory-lists 100 -memory-watchers 200
      -large.nodes 3 -large.keys 5000000 -large.lease-keys 1000000
      -corrupt-keys 1000000 -corrupt-value-bytes 1024 -corrupt-rounds 3
    limit: 130m
  - name: soak
    needs: [namespaces, program strace]
    run: make soak
    limit: 90m
  - name: large
    needs: [root, disk 15]
    run: make large ARGS='-scale 0.01 -fresh -clean'
    limit: 70m

  # Raft, the WAL and the ordering protocol
  - name: robustness
    needs: [root, program strace, program mkfs.ext4 e2fsprogs]
    run: |
      make robustness
      make robustness ARGS='-power-cuts -rounds 18'
    limit: 2h
  - name: etcd-robustness
    needs: [namespaces, program strace]
    run: |
      make etcd-robustness ARGS='-rounds 10'
      make etcd-robustness ARGS='-nodes 3 -rounds 5'
      make etcd-robustness ARGS='-nodes 5 -rounds 5 -churn'
    limit: 3h

  # Elections, standings and health
  - name: availability
    needs: [namespaces, program strace]
    run: make availability
    limit: 2h
  - name: failover
    run: go -C cmd/tests run ./bench -- --suite failover --systems multi,single,etcd --rounds 5
    remarks: 'kill -9 of the leader to puts.*\|'
    limit: 20m

  # Members, placement and recovery. The first step's remarks are the pauses of two seconds or more, which only a
  # crash should cause.
  - name: membership
    run: make membership ARGS='-max-pause 0 -timeout 60m'
    remarks: '[^:]+ longest write pause +([2-9]\d{3}|\d{5,}) ms'
    limit: 70m
  - name: recovery
    needs: [disk 25]
    run: make recovery
    limit: 70m
  - name: grow
    needs: [disk 15]
    run: |
      go -C cmd/tests test -v -count=1 -timeout 20m -run 'OnSets|UpgradedCluster' ./suites/large -copysets
      dir=$(mktemp -d)
      make large ARGS="-dir $dir -cgroup=false -sets files -region-mib 2 -rate 150 -quiet 20s -repair-after 20s -stages restore,age,grow,lose,verify"
      rm -r "$dir"
    limit: 70m
  - name: copies
    run: cmd/dist/go test ./pd/placement -v -count=1 -timeout 0 -run 'TestCopiesOfOneMemberChange|TestRepairTime' -copies.long
    limit: 90m

  # Standbys and backups
  - name: operator-day
    run: make operator-day
    limit: 130m
  - name: migration
    needs: [disk 30, kubernetes, patroni, program haproxy, program socat]
    run: make migration
    limit: 2h

  # The Debian package, the chart or the image, and their runbooks
  - name: systemd
    needs: [debootstrap, seaweedfs]
    run: make systemd
    limit: 90m
  - name: helm
    needs: [debootstrap, micromamba Kubernetes, program openssl]
    run: make helm
    limit: 3h
  - name: kubeadm
    needs: [debootstrap, micromamba Kubernetes]
    run: make kubeadm
    limit: 3h

  # A new release of Spin
  - name: model
    needs: [program spin, program gcc gcc libc6-dev]
    run: |
      go -C cmd/tests test -v -count=1 ./suites/model
      make model
    limit: 2h

  # Goroutines and locks. The clusters need 15 GiB of memory.
  - name: race
    run: make race-full
    limit: 3h

  # Any hot path. The first step only shows that the comparison still runs, and is too short to rank the systems.
  - name: bench
    run: go -C cmd/tests run ./bench -- --suite summary --systems multi,single,etcd --keys 2000 --rounds 1 --settle 1s --stages latency
    limit: 20m
  - name: shapes
    run: go -C cmd/tests test -v -count=1 -timeout 3h ./suites/shapes
    limit: 190m

  # A decoder
  - name: fuzz
    run: make fuzz FUZZTIME=1m
    limit: 90m

  # Any core. A simulation uses one core, so each of two runs half of the 100 seeds of every scenario.
  - name: sim-1
    run: cmd/dist/go test ./cmd/internal/testonly/sim -v -count=1 -timeout 0 -run 'TestSeeds$' -sim.keepgoing -sim.each 50 -sim.fresh
    remarks: '\d+ seeds from \d+'
    limit: 3h
    lane: sim-1
  - name: sim-2
    run: cmd/dist/go test ./cmd/internal/testonly/sim -v -count=1 -timeout 0 -run 'TestSeeds$' -sim.keepgoing -sim.each 50 -sim.fresh
    remarks: '\d+ seeds from \d+'
    limit: 3h
