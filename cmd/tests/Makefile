# Tests from outside; see README.md.

GO  ?= go
OUT ?= ../../docs/bench

.PHONY: binaries short differential robustness etcdrobustness bench

binaries: ## etcd, etcdctl and braid into the cache
	$(GO) run ./etcdbin/build

short: ## all tests of this module
	$(GO) vet ./...
	$(GO) test -count=1 -p 1 ./...

differential:
	$(GO) run ./suites/differential -n 100000

robustness:
	$(GO) run ./suites/soak -rounds 50

etcdrobustness:
	$(GO) run ./suites/etcdrobustness

bench: ## the whole summary suite with default settings, in OUT; hours
	rm -f $(OUT)/compare.json
	$(GO) run ./bench -out $(OUT)/compare.md -- --suite=summary
