# Braid. `make help` lists the targets.

GO        ?= go
VERSION   ?= $(shell sed -n 's/^const Release = "\(.*\)"$$/\1/p' cmd/internal/base/version/version.go)
COMMIT    ?= $(shell git rev-parse HEAD 2>/dev/null)
LDFLAGS   := -X braid/cmd/internal/base/version.version=$(VERSION) -X braid/cmd/internal/base/version.commit=$(COMMIT)
BIN       := bin/braid
PREFIX    ?= /usr/local

# The go command with the settings of the binary that ships
SHIP_GO = GO='$(GO)' cmd/dist/go

# Versions of tools that are run and never linked.
STATICCHECK := honnef.co/go/tools/cmd/staticcheck@v0.8.2

# Micro-benchmarks: how long, and where they are. BENCHTIME=1x only shows that they still run.
BENCHTIME  ?= 1s
BENCH_PKGS ?= $(sort $(dir $(addprefix ./,$(shell git ls-files '*_test.go' | xargs grep -l '^func Benchmark' | grep -v '^cmd/tests/'))))

# Packages with goroutines. The simulator runs one at a time and the planner has one, so they would only be slow.
# The repository's tests take minutes with the detector, so only race-full has them.
RACE_PKGS ?= $(shell $(GO) list ./... | grep -v -e /sim$$ -e /rules$$ -e /placement$$)

.PHONY: help build install uninstall dist run etcdctl test test-long race race-full sim mutants model fuzz soak bench lint staticcheck apidiff membership recovery standby migration applications pitr operator-day availability overload large doctor monitoring status-page generate fmt clean etcd-diff robustness etcd-robustness etcd-common etcd-clients etcd-e2e kubernetes kubeadm helm systemd pgo ci release-check long-check

help: ## list the targets
	@grep -E '^[a-z0-9-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 18

build: ## bin/braid
	GO_LDFLAGS='$(LDFLAGS)' $(SHIP_GO) build -o $(BIN) ./cmd/braid

install: build ## braid and its shell completion, under PREFIX (and DESTDIR)
	cmd/dist/stage $(BIN) $(BIN) '$(DESTDIR)$(PREFIX)'

uninstall: ## remove what install wrote
	cd '$(DESTDIR)$(PREFIX)' && rm -f bin/braid share/bash-completion/completions/braid \
	  share/zsh/site-functions/_braid share/fish/vendor_completions.d/braid.fish

dist: ## archives, Debian packages, container images and the Helm chart in bin/dist (PLATFORMS)
	GO='$(GO)' VERSION='$(VERSION)' GO_LDFLAGS='$(LDFLAGS)' cmd/dist/build $(PLATFORMS)

run: build ## a full store on this machine, data in default.braid
	$(BIN)

# go install refuses etcdctl for the replacements in its go.mod, so the module with the comparisons builds it.
etcdctl: ## bin/etcdctl, etcd's own client
	cd cmd/tests && $(GO) build -o $(CURDIR)/bin/etcdctl go.etcd.io/etcd/etcdctl/v3

# Cluster tests mostly wait, so four run at once even on two cores. The profile changes only speed, and makes every
# package slower to compile.
GO_TEST = $(SHIP_GO) test -vet=off -pgo=off -parallel 4 -timeout 30m

test: ## units, rules, simulated and real clusters
	$(GO_TEST) -short ./...

test-long: ## in full, the tests that make test shortens or skips
	args=$$($(SHIP_GO) run -pgo=off ./cmd/internal/testonly/rules/longtests) && $(GO_TEST) $$args

# By default, every process built with the race detector sleeps for a second when it exits.
RACE_TEST = GORACE="atexit_sleep_ms=0 $$GORACE" $(GO) test -race -vet=off -pgo=off

race: ## the short tests with the race detector (RACE_PKGS, and RACE_SKIP for patterns to leave out)
	$(RACE_TEST) -short -timeout 30m $(filter-out %/backup/repository $(RACE_SKIP),$(RACE_PKGS))

race-full: ## the long ones too (RACE_PKGS, RACE_SKIP)
	$(RACE_TEST) -p 1 -timeout 60m $(filter-out $(RACE_SKIP),$(RACE_PKGS))

# How much the simulator runs: SEEDS from SEED on, STEPS each; ranges of seeds can run side by side.
SEED  ?= 1
SEEDS ?= 2000
STEPS ?= 3000

sim: ## simulated clusters from seeds (SEED, SEEDS, STEPS)
	$(SHIP_GO) test -vet=off -pgo=off ./cmd/internal/testonly/sim -count=1 -v -timeout 0 -sim.seed=$(SEED) -sim.seeds=$(SEEDS) -sim.steps=$(STEPS)

mutants: ## check that the tests notice each safety rule that is turned off (ARGS)
	$(SHIP_GO) run -pgo=off ./cmd/internal/testonly/mutants -pgo=off -timeout 90m $(ARGS)

model: ## the models of the ordering protocol, explored by Spin; needs spin and gcc (ARGS)
	cd cmd/tests && $(GO) run ./suites/model $(ARGS)

fuzz: ## every fuzz target for FUZZTIME, 2m by default (FUZZ selects targets)
	GO='$(GO)' .ci/fuzz $(ARGS)

bench: ## micro-benchmarks of the cores (BENCHTIME, BENCH_PKGS, ARGS)
	$(SHIP_GO) test -vet=off -run '^$$' -bench . -benchmem -benchtime $(BENCHTIME) $(ARGS) $(BENCH_PKGS)

# The programs below compare with a real etcd; they have a module of their own.
etcd-diff: ## the same random requests at braid and at a real etcd (ARGS)
	cd cmd/tests && $(GO) run ./suites/differential $(ARGS)

# One cluster at a time, so that pauses are the store's and not the machine's.
membership: ## member changes, moves and upgrades under load; planned pauses under 2 s (ARGS)
	cd cmd/tests && $(GO) test ./suites/membership -count=1 -v -parallel 1 -timeout 30m -max-pause 2s $(ARGS)

recovery: ## lose two of nine nodes with 3 GiB under load; writable again within 30 s (ARGS)
	cd cmd/tests && $(GO) test ./suites/recovery -count=1 -v -timeout 60m -run 'TestUnderLoad$$' -nodes 9 -mib 3072 -max-recovery 30s $(ARGS)

standby: ## follow etcd 3.5 to 3.7 and braid, and cut over, under faults (ARGS)
	cd cmd/tests && $(GO) test ./suites/standby -count=1 -parallel 3 -timeout 60m -long $(ARGS)

migration: ## move Kubernetes and Patroni from an etcd with 2 GiB (KUBERNETES_PROGRAMS, ARGS)
	cd cmd/tests && $(GO) test ./suites/migration -count=1 -v -timeout 90m -enable -run TestMove $(ARGS)

applications: ## Patroni, Vault and other real programs on braid and on etcd, through node failures (ARGS)
	cd cmd/tests && $(GO) test ./suites/applications -count=1 -v -timeout 60m -enable $(ARGS)

pitr: ## continuous backups, restores and S3, with SeaweedFS (ARGS)
	cd cmd/tests && $(GO) test ./suites/pitr ./suites/s3 -count=1 -p 1 -timeout 30m $(ARGS)

operator-day: ## a standby and a continuous backup through a long random day; Linux (ARGS)
	cd cmd/tests && $(GO) test ./suites/operatorday -count=1 -v -timeout 2h -decks 3 -members 3 -points 0 $(ARGS)

availability: ## bad links, slow disks, pauses and restarts on braid, its previous release and etcd; needs root (ARGS)
	cd cmd/tests && $(GO) run ./suites/availability $(ARGS)

overload: ## floods, bystanders and slow readers on braid and on etcd; small nodes need cgroups (ARGS)
	cd cmd/tests && $(GO) run ./suites/overload $(ARGS)

large: ## a large cluster's life, in resumable stages; needs root (ARGS='-scale 0.01')
	cd cmd/tests && $(GO) test ./suites/large -count=1 -v -timeout 0 -run TestLife -scale 0.01 $(ARGS)

doctor: ## inject faults into real clusters and check what braid doctor finds; needs root (ARGS)
	cd cmd/tests && $(GO) test ./suites/doctor -count=1 -v -timeout 30m -run Doctor -enable $(ARGS)

monitoring: ## check the dashboard and alert rules with a real Prometheus; needs root (ARGS)
	cd cmd/tests && $(GO) test ./suites/doctor -count=1 -v -timeout 30m -run Monitoring -enable $(ARGS)

status-page: ## drive the status page in Chromium (ARGS)
	cd cmd/tests && $(GO) test ./suites/doctor -count=1 -v -timeout 30m -run Page -enable $(ARGS)

robustness: ## three processes under kill -9, stop and continue, checked (ARGS)
	cd cmd/tests && $(GO) run ./suites/soak -rounds 50 $(ARGS)

soak: ## five nodes under load and faults for 45 minutes; needs root (ARGS)
	cd cmd/tests && $(GO) run ./suites/soak $(ARGS)

etcd-robustness: ## etcd's robustness traffic and validators on real processes (ARGS)
	cd cmd/tests && $(GO) run ./suites/etcdrobustness $(ARGS)

etcd-common: build ## etcd's common suite, on one region and on several (ARGS)
	cmd/tests/suites/etcdsuites/common $(BIN) $(ARGS)

etcd-clients: build ## etcd's tests of clientv3's concurrency, recipes, leasing, naming, namespace and mirror (ARGS)
	cmd/tests/suites/etcdsuites/clients $(BIN) $(ARGS)

etcd-e2e: build ## etcd's e2e suite (ARGS)
	cmd/tests/suites/etcdsuites/e2e $(BIN) $(ARGS)

kubernetes: build ## Kubernetes on real clusters: ARGS selects checks; KUBERNETES_PROGRAMS avoids building it
	cd cmd/tests && $(GO) run ./suites/kubernetes -braid $(abspath $(BIN)) $(ARGS)

kubeadm: ## kubeadm on real kubelets, with the image as its etcd, and the runbooks; needs root (ARGS)
	$(MAKE) dist PLATFORMS=linux/$$($(GO) env GOARCH)
	cd cmd/tests && $(GO) test ./kubenodes ./suites/kubeadm -p 1 -count=1 -v -timeout 90m -enable $(ARGS)

helm: ## the Helm chart on real kubelets, and what it renders; needs root (ARGS)
	cd cmd/tests && $(GO) test ./suites/helm ./suites/helm/cluster -p 1 -count=1 -v -parallel 2 -timeout 90m -enable $(ARGS)

systemd: ## the Debian package under a real systemd, in containers; rebuilds bin/dist; needs root (ARGS)
	$(MAKE) dist PLATFORMS=linux/$$($(GO) env GOARCH)
	cd cmd/tests && $(GO) test ./suites/systemd -count=1 -v -parallel 4 -timeout 60m -enable $(ARGS)

pgo: ## the profile that the compiler optimises braid by, measured anew (minutes)
	cd cmd/tests && $(GO) run ./pgo -out ../braid/default.pgo

fmt: ## format the sources
	gofmt -w $$(git ls-files '*.go')

lint: staticcheck ## gofmt, vet, staticcheck
	@out=$$(gofmt -l $$(git ls-files '*.go')); if [ -n "$$out" ]; then echo "not formatted:"; echo "$$out"; exit 1; fi
	$(SHIP_GO) vet -pgo=off ./...

staticcheck:
	GOFLAGS="$$($(SHIP_GO) env GOFLAGS) -pgo=off" $(GO) run $(STATICCHECK) ./...
	cd cmd/tests && $(GO) run $(STATICCHECK) ./...
	cd cmd/dist/image && $(GO) run $(STATICCHECK) .

apidiff: ## check that cmd/embed keeps the names and signatures of the newest release
	.ci/apidiff

ci: ## what continuous integration runs (ARGS selects steps)
	.ci/run $(ARGS)

release-check: ## what decides whether a release is correct; resumes; needs root (ARGS selects steps, or -status, -list, -fresh, -from FILE)
	$(GO) -C cmd/tests build -o $(CURDIR)/bin/tiers ./tiers
	bin/tiers release $(ARGS)

long-check: ## measurements, soaks and large stores, for many hours; needs root (ARGS as for release-check)
	$(GO) -C cmd/tests build -o $(CURDIR)/bin/tiers ./tiers
	bin/tiers long $(ARGS)

generate: ## regenerate what is generated (needs protoc)
	protoc --proto_path=. \
	  --plugin=protoc-gen-go=$(CURDIR)/.ci/protoc-gen-go --plugin=protoc-gen-go-grpc=$(CURDIR)/.ci/protoc-gen-go-grpc \
	  --go_out=. --go_opt=module=braid --go-grpc_out=. --go-grpc_opt=module=braid \
	  $$(git ls-files --cached --others --exclude-standard '*.proto')

clean: ## remove what was built
	rm -rf bin
