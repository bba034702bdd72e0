# The commands the project keeps. `make demo` and `make test` do all of their own set-up on a fresh Debian or Ubuntu machine.
#   HOLDFAST_TARGET_DIR  where cargo builds (survives a clone: RocksDB costs minutes); default: the user's cache folder
#   ARGS                 passed to the program behind the target, e.g. make demo ARGS="--nodes 5"
SHELL := /bin/bash
ARGS ?=
# The commits of the released versions: 0.1.0, 0.2.0, 0.3.0, 0.4.0 and 0.5.0.
RELEASES := fd6b848 7e56df6a 3f7b26d8 555b86ae 9f6e59b9
ENV := chaos/scripts/setup.sh && . chaos/scripts/env.sh
SYSTEM := --config .cargo/system-tests.toml --features holdfast/jemalloc -p holdfast -p chaos
BUILD := $(ENV) && cargo build $(SYSTEM) && exec $$CARGO_TARGET_DIR/debug
# The dependencies get the features of the whole workspace, so nothing is compiled again for the tests.
PROGRAM := $(ENV) && cargo build --bin holdfast && exec $$CARGO_TARGET_DIR/debug/holdfast
# For what computes for long.
OPTIMISED := $(ENV) optimised && cargo build --profile optimised --features holdfast/jemalloc --bin holdfast --bin chaos

.PHONY: help demo check test test-system package upgrade clusterfs storage machines systemd failover linux devices quic rdma conformance garbage soak chaos bench lint deny semver release-check
.DEFAULT_GOAL := demo

help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "make %-14s %s\n", $$1, $$2}' Makefile

demo: ## three nodes; one is killed under a writing client, and the cluster stays up until Ctrl-C
	@$(PROGRAM) demo --drill $(ARGS)

check: lint ## format, clippy, and the tests that need no cluster; ARGS filters the tests by name
	@$(ENV) && exec chaos/scripts/test.sh --quick $(ARGS)

test: ## every crate's tests, a few seeds and a real failover; needs no root; ARGS selects tests of any tier by name
	@chaos/scripts/setup.sh client && $(ENV) && exec chaos/scripts/test.sh $(ARGS)

test-system: ## lints, licences, cluster tests with Ceph, a domain and a browser, smbtorture, and 120 seeds; as root
	@chaos/scripts/setup.sh tests && $(ENV) && exec chaos/scripts/test.sh --system $(ARGS)

package: ## the Debian package and the RPM of the program, optimised
	@$(ENV) optimised && exec chaos/scripts/package.sh

failover: ## kill nodes under writing clients and compare every acknowledged block
	@$(BUILD)/chaos failover $(ARGS)

upgrade: ## replace each released version (or FROM=COMMIT) by today's under clients that write
	@$(ENV) && cargo build $(SYSTEM) && for commit in $(or $(FROM),$(RELEASES)); do \
	  from=$$(chaos/scripts/released.sh $$commit) && $$CARGO_TARGET_DIR/debug/chaos upgrade --from "$$from" $(ARGS) || exit; done

clusterfs: ## three nodes on a GlusterFS mount each, the backend's tests on local file systems, then `make machines`
	@chaos/scripts/setup.sh clusterfs && $(ENV) && chaos/scripts/clusterfs.sh $(ARGS)
	@$(if $(ARGS),,$(MAKE) --no-print-directory machines)

storage: ## real nodes on storage that stalls, fails and forgets: compare every acknowledged block; as root
	@chaos/scripts/setup.sh tests && $(BUILD)/chaos storage $(ARGS)

machines: ## three machines on CephFS, GlusterFS and NFS lose power, networks and servers; ARGS go to `chaos machines`; as root
	@chaos/scripts/setup.sh machines && $(OPTIMISED) && chaos/scripts/machines/all.sh $(ARGS)

systemd: ## the package under systemd in containers: late addresses, a boot without quorum, a machine replaced; as root
	@chaos/scripts/setup.sh machines && $(ENV) optimised && chaos/scripts/machines/systemd.sh "$$(chaos/scripts/package.sh | sed -n 1p)" \
	  "$$(chaos/scripts/released-package.sh $(lastword $(RELEASES)))"

linux: ## the SMB client of Debian's kernel, under QEMU, against three nodes; as root
	@chaos/scripts/setup.sh linux && $(ENV) && cargo build $(SYSTEM) --bin holdfast && \
	  exec chaos/scripts/linux/run.sh $$CARGO_TARGET_DIR/debug/holdfast $(ARGS)

devices: ## what failover storage assumes of iSCSI reservations and DRBD, on Debian's kernel under QEMU
	@chaos/scripts/setup.sh devices && $(ENV) && exec chaos/scripts/linux/devices.sh $(ARGS)

quic: ## SMB over QUIC: Samba's client and test suite, kills, attacks, and rates with and without compression; as root
	@chaos/scripts/setup.sh machines && $(OPTIMISED) && exec chaos/scripts/transports/quic.sh $$CARGO_TARGET_DIR/optimised $(ARGS)

rdma: ## SMB Direct and compression with the Linux kernel's client, under QEMU, also over a kill; as root
	@chaos/scripts/setup.sh machines && $(ENV) && cargo build $(SYSTEM) --bin holdfast && \
	  exec chaos/scripts/transports/rdma.sh $$CARGO_TARGET_DIR/debug/holdfast $(ARGS)

conformance: ## smbtorture against one node and three, compared with the pass list in the tree
	@chaos/scripts/setup.sh tests && $(BUILD)/chaos conformance $(ARGS)

garbage: ## attack a node as strangers do, beside an honest client; prints memory and times
	@$(BUILD)/chaos garbage $(ARGS)

soak: ## what a node at rest costs; then the same again and again for a quarter of an hour: whether a node grows with it
	@$(OPTIMISED) && exec $$CARGO_TARGET_DIR/optimised/chaos soak --plot $$CARGO_TARGET_DIR/soak.svg $(ARGS)

chaos: ## 6,000 simulated clusters, the workload on real nodes, silent clients, a narrow link, file systems in trouble, then longer runs of faults on a real cluster
	@chaos/scripts/setup.sh tests && $(OPTIMISED) && \
	  $$CARGO_TARGET_DIR/optimised/chaos simulate --program store --seeds 2000 && \
	  $$CARGO_TARGET_DIR/optimised/chaos simulate --program workload --seeds 4000 && \
	  $$CARGO_TARGET_DIR/optimised/chaos workload --kill --seeds 100 && \
	  $$CARGO_TARGET_DIR/optimised/chaos clusterfs --on disk --on bindfs && \
	  . chaos/scripts/env.sh && cargo build $(SYSTEM) && cargo test $(SYSTEM) --test all -- silence narrow_link --nocapture && \
	  exec $$CARGO_TARGET_DIR/optimised/chaos storm $(ARGS)

bench: ## throughput and latency beside smbd, as docs/figures.md has them
	@$(ENV) optimised && chaos/scripts/bench.sh $(ARGS)

lint: ## format and clippy
	@$(ENV) && cargo fmt --all --check && cargo clippy --workspace --all-targets -- -D warnings

deny: ## licences, sources and known vulnerabilities of everything that the program is made of
	@$(ENV) && chaos/scripts/deny.sh advisories $(ARGS)

semver: ## compare the libraries' interfaces with those of the last release (or FROM=COMMIT)
	@$(ENV) && exec chaos/scripts/semver.sh $(or $(FROM),$(lastword $(RELEASES)))

release-check: ## build the package, and run all long checks on its program; resumes, and prints one table; as root
	@{ $(if $(filter --help --table,$(ARGS)),$(ENV),chaos/scripts/setup.sh tests && chaos/scripts/setup.sh machines && $(OPTIMISED)); } >&2 && \
	  RELEASES='$(RELEASES)' exec chaos/scripts/release-check.sh $(ARGS)
