# Bixi: the few commands a person needs. Everything works twice in a row.
#
#   make run      install what is lacking, build, start the all-in-one server on ./data
#   make test     install what is lacking, then what every change must pass: the same as .ci/run
#   make release-check  all that a release must pass, on one commit; goes on after an interruption, and ends with a record. LIST=1 shows that, AGAIN=1 begins anew
#   make test-long  every test there is, in parts; goes on with those that have not passed on these files. PART=files runs one, CHANGED=REV those that a change touches, LIST=1 shows them, AGAIN=1 repeats
#   make unit     CRATE=metaserver runs the unit tests of one crate on the quick build; TEST=word only those with that in their name
#   make e2e      TEST=tests/e2e/test_trash.py::NAME runs one test, or a file, against the quick build of the program
#   make seed     SEED=s replays one seed of the simulator on the quick build; takes the workloads of `make sim`
#   make test-times  writes the times of the last `make test` and of the last long tests to tests/times.txt, whose sum has a budget
#   make build    the program, at $(CARGO_TARGET_DIR)/release/bixi; PROFILE=dist builds it as it is shipped
#   make quick    the quick build of the program, incremental and not optimised, at $(CARGO_TARGET_DIR)/quick/release/bixi
#   make deb      a Debian package, in ./packages, of the profile dist: every crate is compiled anew and optimised
#   make tarball  the same for any Linux with glibc 2.31 or later: a static program with units and manual. ARCH=arm64 builds either for ARM
#   make sim      SEEDS=n seeds of the simulator; SEED=s replays one; VOLUMES=1 works on volumes, STRIPES=1 on volumes with large writes, FILES=1 on files, VERSIONS=1 on versions and locks, EDITS=1 on renames and appends, TABLES=1 on tables, REACTORS=1 with several reactors, FOLLOWERS=1 with reads at all replicas, NODES=1 with whole nodes that found and join, RECOVERY=1 with the metadata lost and recovered, HOSTS=1 with NVMe hosts and deleted exports, ISCSI=1 with iSCSI hosts that resend and preempt each other, NFS=1 with NFS clients that change their gateway, SITES=1 with two paired sites, REMOTES=1 with backups and replicas in an S3 store, COLD=1 with files that move there, SPACE=1 with compaction and compression on full disks, BUSY=1 with more load than links and processors carry, SECTORS=1 with one damaged sector, KEYS=1 with a key service that fails, a theft and a rotation of the secrets
#   make sim-mixed  SEEDS=n seeds in which nodes run the newest release of tests/previous-revision, are upgraded and go back
#   make soak     HOURS=n of faults on real processes, disks and networks, with a report; then the parts of endurance: a pool that is overwritten ten times, twenty changes of role at two sites, ARM and `cargo install`
#   make sim-mutants  hunts every injected bug, MUTANT_SEEDS seeds each, tries it in UNAIMED_SEEDS ordinary seeds, writes docs/internals/injected-bugs.md, and pins the seeds that found them
#   make figures  the promises that name a figure, asserted on this machine, which must do nothing else (25 minutes)
#   make scale    the leader's planning over 10,000 disks, and four nodes with fabricated full disks; writes docs/internals/scale.md
#   make ceilings  what one group of the metadata serves with throttled replicas, beside what the simulator predicts (as root)
#   make counts   commits, rows, bytes and instructions for each operation; fails above their budgets (as root)
#   make guest    the Linux guest that `make test` boots: QEMU, a kernel and tools from Debian, not installed
#   make bench    what this machine reaches. This, scale, ceilings and each compare build the profile dist; PROFILE=release builds sooner
#   make compare  S3 and files beside the peers on PATH, the last release and fio, in turns; with ARGS, S3 alone and no release
#   make compare-files  everyday programs on a mount, beside MooseFS and the local disk
#   make compare-nfs  Linux's NFS client in a guest, with versions 3 and 4.2, beside nfs-ganesha if it is installed
#   make compare-volumes  volumes beside Ceph RBD if it is installed, the last release and fio; without ARGS, compare-iscsi follows
#   make compare-iscsi  a volume by iSCSI and by NBD, beside tgt on a file with durable writes (as root)
#   make compare-tables  tables of 100,000 and a million items, beside small S3 requests and PostgreSQL
#   make compare-space  raw bytes for each stored byte, beside MinIO, and the cost of reading compressed data (as root)
#   make compare-sick  latencies with a sick or overloaded part, beside MinIO (as root); ARGS="--rows slow-disk --seconds 20"
#   make compare-idle  what 3 to 30 idle nodes send and compute
#   make fuzz     feed damaged bytes to every decoder, for FUZZ_SECONDS

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.ONESHELL:
.DEFAULT_GOAL := help

# One target directory outside the checkout, so that every checkout shares the build of RocksDB.
CARGO_TARGET_DIR ?= $(HOME)/.cache/bixi-target
export CARGO_TARGET_DIR
# Rust that was installed a moment ago is not on the path of this shell yet.
export PATH := $(PATH):$(HOME)/.cargo/bin
# The checkout stays clean.
export PYTHONDONTWRITEBYTECODE := 1

# Packages are optimised throughout, and benchmarks measure what is packed. `release` leaves some crates out, to compile sooner.
PROFILE = release
deb tarball bench scale ceilings compare: PROFILE = dist
compare-%: PROFILE = dist
BIN = $(CARGO_TARGET_DIR)/$(PROFILE)/bixi
# Around each build: cargo knows the times of files, not their contents, and several checkouts build into one directory.
RESTORE = "$(PYTHON)" .ci/source_times.py restore "$(CARGO_TARGET_DIR)"
RECORD = "$(PYTHON)" .ci/source_times.py record "$(CARGO_TARGET_DIR)"
# The compilers are quicker on huge pages, which most systems give only to a program that asks. rustc has jemalloc, and the C
# compilers have glibc's allocator.
HUGE_PAGES := MALLOC_CONF=thp:always GLIBC_TUNABLES=glibc.malloc.hugetlb=1
CARGO := $(HUGE_PAGES) cargo
# A package is compiled with the features that the selected packages ask for. Every build selects the program, and every quick one
# also `bixi-tests`, which asks for what unit tests do. So nothing is compiled again for other features.
OPTIMISED := --release --package bixi
# The quick build shares what is compiled with the optimised one, and has a folder of its own for its programs.
QUICK := --release --package bixi --package bixi-tests --config .cargo/quick.toml \
         --config 'build.build-dir="$(abspath $(CARGO_TARGET_DIR))"' --target-dir "$(CARGO_TARGET_DIR)/quick"
QUICK_PROGRAMS := $(CARGO_TARGET_DIR)/quick/release
# The JUnit reports of the last `make test`.
REPORTS := $(CARGO_TARGET_DIR)/reports
BIN_SIM := $(CARGO_TARGET_DIR)/release/bixi-sim
BIN_SCALE = $(CARGO_TARGET_DIR)/$(PROFILE)/bixi-scale
BIN_FUZZ := $(CARGO_TARGET_DIR)/release/bixi-fuzz
VENV ?= $(HOME)/.cache/bixi-venv
# Debian's own Python, because python3-venv belongs to it.
PYTHON ?= $(firstword $(wildcard /usr/bin/python3) python3)

CLIENTS ?= $(HOME)/.cache/bixi-clients
MOTO = moto-$(shell sed -n 's/^moto.*==//p' tests/requirements-long.txt)

DATA ?= ./data
ARGS ?=
SEEDS ?= 100
SEED ?=
SIM_SECONDS ?= 30
MUTANT_SEEDS ?= 200
UNAIMED_SEEDS ?= 10
FUZZ_SECONDS ?= 60
HOURS ?= 1
# What a change must pass always runs the same seeds; `make sim` and `make fuzz` draw new ones.
FIRST_SEED ?= 1
FUZZ_SMOKE_SECONDS ?= 5
# Most tests wait more than they work. xtask/time_budget.py reckons with this number.
TEST_WORKERS ?= 6
# The most files of long tests that run at once. Beyond three, one starts only while the processors have time to spare.
LONG_TEST_WORKERS ?= 8
# These narrow a run, so they come from the command line only and never from the environment.
export TEST :=
export CRATE :=
PART :=
CHANGED :=
LIST :=
KIND :=

# With a cache outside the checkout, so that not every worker compiles all tests anew.
PYTEST := PYTHONDONTWRITEBYTECODE= PYTHONPYCACHEPREFIX="$(abspath $(CARGO_TARGET_DIR))/python" "$(VENV)/bin/pytest" -c tests/pytest.ini
BY_FILE := --dist loadfile --no-loadscope-reorder
WORKLOADS = $(if $(VOLUMES),--volumes) $(if $(STRIPES),--stripes) $(if $(FILES),--files) $(if $(VERSIONS),--versions) $(if $(REACTORS),--reactors) \
            $(if $(NODES),--nodes) $(if $(RECOVERY),--recovery) $(if $(HOSTS),--hosts) $(if $(NFS),--nfs) $(if $(SITES),--sites) $(if $(REMOTES),--remotes) \
            $(if $(SPACE),--space) $(if $(EDITS),--edits) $(if $(COLD),--cold) $(if $(BUSY),--busy) $(if $(SECTORS),--sectors) \
            $(if $(FOLLOWERS),--followers) $(if $(KEYS),--keys) $(if $(ISCSI),--iscsi) $(if $(TABLES),--tables)

PACKAGES := clang libclang-dev cmake make pkg-config protobuf-compiler fuse3 python3-venv curl ca-certificates gcc g++ \
            e2fsprogs xfsprogs iproute2 nftables faketime libnbd-bin qemu-utils fio libacl1-dev rsync git
# What only some targets need.
TEST_PACKAGES := acl attr libcap2-bin dpkg-dev openssl chromium systemd
LONG_TEST_PACKAGES := debootstrap systemd-container restic postgresql radosgw ceph-mon ceph-osd fonts-inter fonts-wqy-microhei \
                      slapd ldap-utils nats-server rabbitmq-server default-jdk-headless \
                      samba samba-ad-provision samba-dsdb-modules samba-vfs-modules tinyproxy-bin swtpm tpm2-tools libtss2-tcti-swtpm0 \
                      smbclient samba-testsuite ctdb ethtool libiscsi-bin tgt
deb: PACKAGES += dpkg-dev
counters: PACKAGES += valgrind
test e2e: PACKAGES += $(TEST_PACKAGES)
clients: PACKAGES += $(TEST_PACKAGES) $(LONG_TEST_PACKAGES)

# The processor for which `build`, `deb` and `tarball` compile. It comes from the command line only.
OWN_ARCH := $(subst x86_64,amd64,$(subst aarch64,arm64,$(shell uname -m)))
ARCH := $(OWN_ARCH)
ROCKSDB := rocksdb
ifeq ($(OWN_ARCH) $(subst aarch64,arm64,$(ARCH)),amd64 arm64)
PACKAGES += g++-aarch64-linux-gnu qemu-user
CARGO := $(HUGE_PAGES) deploy/cross-arm64.sh
BIN = $(CARGO_TARGET_DIR)/arm64/aarch64-unknown-linux-gnu/$(PROFILE)/bixi
# That script compiles RocksDB itself.
ROCKSDB :=
else ifeq ($(filter $(ARCH),$(OWN_ARCH) $(shell uname -m)),)
$(error This machine cannot build for ARCH=$(ARCH). It builds for $(sort $(OWN_ARCH) arm64))
endif

.PHONY: help setup rocksdb build quick faultdev posix-suites run test test-long release-check check ruff mypy console console-tools collect programs bench-programs test-programs unit clusters long-test-programs unit-long clusters-long fuzz-smoke sim-smoke sim-run seed e2e e2e-needs e2e-parallel e2e-alone e2e-long budget test-times sim mixed-program sim-mixed sim-mutants previous soak figures counters counts scale bench fuzz venv guest clean-data deb tarball static arm-programs arm-static clients compare compare-files compare-nfs compare-volumes compare-iscsi compare-sick compare-space compare-sites compare-backups compare-cold compare-renames compare-tables compare-idle ceilings

help:
	@sed -n 's/^#   //p' Makefile

# For `make run`: a step's number, what it does, and its minutes of processor time on the slow machine of docs/decisions/building.md.
# A build keeps about four cores busy, and a quick processor takes a third of that time.
ANNOUNCE = :
run: ANNOUNCE = cores=$$(( $$(nproc) < 4 ? $$(nproc) : 4 )); \
  echo "make run: step $(1) of 3: $(2). That takes about $$(( ($(3) / 3 + cores - 1) / cores )) to $$(( ($(3) + cores - 1) / cores )) minutes here."

# Installs the Debian packages that are lacking; asks nothing; does nothing the second time.
setup:
	@missing=()
	if command -v dpkg-query >/dev/null; then
	  for package in $(PACKAGES); do
	    state=$$(dpkg-query -W -f='$${db:Status-Status}' "$$package" 2>/dev/null || true)
	    [ "$$state" = installed ] || missing+=("$$package")
	  done
	else
	  echo "setup: not a Debian system; these must be here: $(PACKAGES)"
	fi
	if [ $${#missing[@]} -gt 0 ]; then
	  as_root=()
	  if [ "$$(id -u)" != 0 ]; then
	    command -v sudo >/dev/null || { echo "setup: as root: apt-get install $${missing[*]}" >&2; exit 1; }
	    as_root=(sudo)
	  fi
	  $(call ANNOUNCE,1,installing compilers and tools,6)
	  echo "setup: installing $${missing[*]}"
	  "$${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get update -qq </dev/null
	  "$${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
	    "$${missing[@]}" </dev/null
	fi
	if ! command -v cargo >/dev/null; then
	  echo "setup: Rust is lacking (Debian's own is too old). Install it with rustup, then run make again:" >&2
	  echo "         curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y" >&2
	  exit 1
	fi

# RocksDB is compiled once for all checkouts. The first time, cargo meanwhile compiles what does not need it, or the
# processors would idle for a third of the time. That run is expected to fail when it reaches RocksDB; `build` continues
# from there. The times of the sources are settled before that run: a later change of them would discard what it compiled.
rocksdb:
	@if compgen -G "$(CARGO_TARGET_DIR)/rocksdb/*/librocksdb.a" >/dev/null; then
	  $(HUGE_PAGES) exec metaserver/rocksdb.sh "$(CARGO_TARGET_DIR)/rocksdb"
	fi
	$(call ANNOUNCE,2,compiling RocksDB and all that does not need it,22)
	$(RESTORE)
	$(HUGE_PAGES) metaserver/rocksdb.sh "$(CARGO_TARGET_DIR)/rocksdb" &
	while kill -0 $$! 2>/dev/null && [ ! -f .cargo/machine.toml ]; do sleep 0.1; done
	if [ -f .cargo/machine.toml ]; then
	  $(CARGO) build --profile $(PROFILE) --package bixi --keep-going 2>&1 | grep --line-buffered -E '^ +(Downloaded|Compiling) ' || true
	fi
	wait $$!

# The program alone.
build: $(ROCKSDB)
	@$(RESTORE)
	[ -e "$(BIN)" ] || { $(call ANNOUNCE,3,compiling the metaserver and the program,9); }
	$(CARGO) build --profile $(PROFILE) --package bixi
	$(RECORD)

quick: rocksdb
	@$(RESTORE)
	$(CARGO) build $(QUICK) --bin bixi
	$(RECORD)

run: setup build
	@exec "$(BIN)" server "$(DATA)" $(ARGS)

deb: setup build
	@deploy/package.sh deb "$(BIN)" packages

tarball: setup static
	@deploy/package.sh tarball "$(BIN)-static" packages

# Only the program's own crate is compiled again. The second build puts the usual program back in its place.
static: $(ROCKSDB)
	@$(RESTORE)
	$(CARGO) rustc --profile $(PROFILE) --package bixi --bin bixi -- -C target-feature=+crt-static -C linker=deploy/link-static.sh
	cp --remove-destination "$(BIN)" "$(BIN)-static"
	$(CARGO) build --profile $(PROFILE) --package bixi
	$(RECORD)

# What tests/packages/test_arm.py runs under qemu-user.
arm-programs: arm-static
	@$(HUGE_PAGES) deploy/cross-arm64.sh test --release --no-run --lib --package=bixi-{erasure,crypto,types,proto}

arm-static:
	@$(MAKE) --no-print-directory setup static ARCH=arm64

# What is quick comes first. Each step is timed, and the tests print their 20 slowest.
test: setup
	@report=()
	step() { local since=$$SECONDS; $(MAKE) --no-print-directory "$$1" TEST= CRATE=; report+=("$$(printf '%5d s  %s' $$((SECONDS - since)) "$$1")"); }
	rm -rf "$(REPORTS)"
	for one in rocksdb guest check ruff mypy console collect programs test-programs unit clusters fuzz-smoke sim-smoke \
	           e2e-parallel e2e-alone budget; do step "$$one"; done
	printf '%s\n' "$${report[@]}"
	echo "make test: all good, in $$SECONDS s"

budget:
	@"$(PYTHON)" xtask/time_budget.py check "$(REPORTS)"

test-times:
	@"$(PYTHON)" xtask/time_budget.py record-long "$(LONG_NOTES)"
	"$(PYTHON)" xtask/time_budget.py record "$(REPORTS)"

LONG_NOTES := $(CARGO_TARGET_DIR)/test-long
LONG_FLAGS = "$(LONG_NOTES)" --workers=$(LONG_TEST_WORKERS) --tests-need=e2e-needs $(if $(AGAIN),--again) $(if $(LIST),--list)

test-long: $(if $(LIST),,setup)
	@exec "$(PYTHON)" xtask/long_tests.py $(LONG_FLAGS) --part="$(PART)" --changed="$(CHANGED)"

release-check: $(if $(LIST),,setup)
	@exec "$(PYTHON)" xtask/release_check.py $(LONG_FLAGS)

check: rocksdb
	@$(RESTORE)
	$(CARGO) xtask check
	$(RECORD)

# The programs that tests run. They use the optimised crates of `make build`.
programs: rocksdb
	@$(RESTORE)
	$(CARGO) build $(OPTIMISED) --package=bixi-{simulator,fuzz,metaserver,benches} --bin={bixi,bixi-sim,bixi-fuzz,bixi-state,fabricate}
	$(RECORD)

# The program and the tools that measure it, in one profile.
bench-programs: rocksdb
	@$(RESTORE)
	$(CARGO) build --profile $(PROFILE) --package=bixi{,-simulator,-benches} --bin={bixi,bixi-scale,fabricate,erasure,reactors,policy}
	$(RECORD)

# Unit tests take longer to optimise than to run. Whole simulated clusters do not.
UNIT_TESTS := $(QUICK) $(if $(CRATE),,--workspace --exclude bixi-simulator)
CLUSTER_TESTS := $(OPTIMISED) --package bixi-simulator --lib --test clusters
define build_tests
$(RESTORE)
$(HUGE_PAGES) xtask/rust_tests.sh build $(1)
$(RECORD)
endef
# Only a whole stage that has passed leaves a report.
REPORT = $(if $(CRATE)$(TEST),,REPORT="$(REPORTS)/$@.xml")

test-programs: rocksdb
	@$(call build_tests,$(UNIT_TESTS))
	$(call build_tests,$(CLUSTER_TESTS))

unit: rocksdb
	@$(call build_tests,$(UNIT_TESTS))
	$(REPORT) xtask/rust_tests.sh usual $(UNIT_TESTS)

clusters: rocksdb
	@$(call build_tests,$(CLUSTER_TESTS))
	$(REPORT) xtask/rust_tests.sh usual $(CLUSTER_TESTS)

LONG_UNIT_TESTS = $(OPTIMISED) $(shell awk '/^bixi/ && !/^bixi-simulator/ { print "--package=" $$1 }' tests/long-rust.txt | sort -u) \
                  --lib --test '*'

long-test-programs: rocksdb
	@$(call build_tests,$(LONG_UNIT_TESTS))

unit-long: long-test-programs
	@$(REPORT) xtask/rust_tests.sh long $(LONG_UNIT_TESTS)

clusters-long: rocksdb
	@$(call build_tests,$(CLUSTER_TESTS))
	$(REPORT) xtask/rust_tests.sh long $(CLUSTER_TESTS)

fuzz-smoke: programs
	"$(BIN_FUZZ)" --seed $(FIRST_SEED) --seconds $(FUZZ_SMOKE_SECONDS)

sim-smoke: programs
	"$(BIN_SIM)" --from $(FIRST_SEED) --seconds $(SIM_SECONDS)
	"$(BIN_SIM)" --from $(FIRST_SEED) --seconds $$(($(SIM_SECONDS) / 5)) --nodes
	"$(BIN_SIM)" --from $(FIRST_SEED) --seconds $$(($(SIM_SECONDS) / 5)) --recovery
	"$(BIN_SIM)" --from $(FIRST_SEED) --seconds $$(($(SIM_SECONDS) / 5)) --hosts
	"$(BIN_SIM)" --from $(FIRST_SEED) --seconds $$(($(SIM_SECONDS) / 5)) --sites
	"$(BIN_SIM)" --from $(FIRST_SEED) --seconds $$(($(SIM_SECONDS) / 5)) --remotes
	"$(BIN_SIM)" --from $(FIRST_SEED) --seconds $$(($(SIM_SECONDS) / 5)) --space
	"$(BIN_SIM)" --from $(FIRST_SEED) --seconds $$(($(SIM_SECONDS) / 5)) --edits
	"$(BIN_SIM)" --from $(FIRST_SEED) --seconds $$(($(SIM_SECONDS) / 10)) --cold
	"$(BIN_SIM)" --from $(FIRST_SEED) --seconds $$(($(SIM_SECONDS) / 10)) --versions
	"$(BIN_SIM)" --from $(FIRST_SEED) --seconds $$(($(SIM_SECONDS) / 10)) --busy
	"$(BIN_SIM)" --from $(FIRST_SEED) --seconds $$(($(SIM_SECONDS) / 10)) --sectors
	"$(BIN_SIM)" --from $(FIRST_SEED) --seconds $$(($(SIM_SECONDS) / 10)) --nfs
	"$(BIN_SIM)" --from $(FIRST_SEED) --seconds $$(($(SIM_SECONDS) / 10)) --followers
	"$(BIN_SIM)" --from $(FIRST_SEED) --seconds $$(($(SIM_SECONDS) / 10)) --keys
	"$(BIN_SIM)" --from $(FIRST_SEED) --seconds $$(($(SIM_SECONDS) / 10)) --iscsi
	"$(BIN_SIM)" --from $(FIRST_SEED) --seconds $$(($(SIM_SECONDS) / 10)) --tables

# The simulator of `make test` with any flags, for parts of `make test-long`.
sim-run: programs
	"$(BIN_SIM)" $(ARGS)

# Disks that fail on demand, for tests as root. Outside the workspace, see its Cargo.toml.
faultdev:
	@cargo build --release --quiet --locked --manifest-path tests/faultdev/Cargo.toml \
	  --target-dir "$(CARGO_TARGET_DIR)/faultdev"

# Conformance suites for mounts, from the Rust registry: two minutes, once.
posix-suites:
	@for suite in pjdfstest@0.2.2 fsx@0.3.2; do
	  [ -x "$(CARGO_TARGET_DIR)/suites/bin/$${suite%@*}" ] || CARGO_PROFILE_DEV_DEBUG=0 \
	    cargo install --quiet --debug --root "$(CARGO_TARGET_DIR)/suites" "$$suite"
	done

ruff: venv
	@"$(VENV)/bin/ruff" check --no-cache --quiet .

mypy: venv
	@MYPY_CACHE_DIR="$(CARGO_TARGET_DIR)/mypy" "$(VENV)/bin/python" .ci/check_types.py

# Installs the console's tools when their pins change.
console-tools:
	@cd admin/console
	node -e 'process.exit(+(parseInt(process.versions.node) < 26))' 2>/dev/null ||
	  { echo "console-tools: Node.js 26 or later is lacking (Debian's own is too old). Install it, then run make again" >&2; exit 1; }
	cmp -s package-lock.json node_modules/.installed || { npm ci --loglevel=error && cp package-lock.json node_modules/.installed; }

console: console-tools
	@cd admin/console
	npm run --silent check

# A test file that cannot even be loaded is reported before anything is built.
collect: venv
	@$(PYTEST) --collect-only --quiet tests >"$(VENV)/collected" || { cat "$(VENV)/collected"; exit 1; }

# Real clients against the real program, and real faults below it. With TEST, against its quick build.
ifeq ($(TEST),)
e2e: setup e2e-parallel e2e-alone
else
e2e: setup faultdev venv guest rocksdb
	@$(RESTORE)
	$(CARGO) build $(QUICK) --package=bixi-{metaserver,benches} --bin={bixi,bixi-state,fabricate}
	$(RECORD)
	$(FIND_CLIENTS)
	read -r -a tests <<<"$$TEST"
	BIXI_TEST_PROGRAMS="$(QUICK_PROGRAMS)" $(PYTEST) --durations=3 $(ARGS) "$${tests[@]}"
endif

e2e-needs: programs faultdev console-tools venv guest

e2e-parallel: e2e-needs
	@$(PYTEST) -n $(TEST_WORKERS) $(BY_FILE) -m "not alone and not long" --junitxml="$(REPORTS)/unfinished.xml" tests
	mv "$(REPORTS)/unfinished.xml" "$(REPORTS)/parallel.xml"

# Those that bound a time, or load the machine, run one by one.
e2e-alone: e2e-needs
	@$(PYTEST) -m "alone and not long" --junitxml="$(REPORTS)/unfinished.xml" tests
	mv "$(REPORTS)/unfinished.xml" "$(REPORTS)/alone.xml"

counters: setup

counts: counters programs venv
	@$(PYTEST) --capture=no --quiet $(ARGS) tests/e2e/test_counts.py tests/faults/test_wire_counts.py tests/faults/test_busy_counts.py

define FIND_CLIENTS
export PATH="$(CLIENTS)/conda/bin:$$PATH:$(CLIENTS)/orchestrators/bin:$(CLIENTS)/vault/bin" NODE_PATH="$(CLIENTS)/node_modules"
export BIXI_TEST_MOTO="$(CLIENTS)/$(MOTO)"
[ ! -x "$(CLIENTS)/tofu/bin/tofu" ] || export BIXI_TEST_TOFU="$${BIXI_TEST_TOFU:-$(CLIENTS)/tofu}"
endef

# The tests marked `long` in the files TEST. Their part in tests/parts.toml names what else they need; without TEST, all run.
# The queue of `make test-long` runs one KIND of one file, in one process. pytest ends with 5 if the files have no test of a kind.
e2e-long: e2e-needs $(if $(TEST),,posix-suites previous clients static arm-programs)
	@$(FIND_CLIENTS)
	failed=0
	run() { [ "$(or $(KIND),$$1)" != "$$1" ] || $(PYTEST) --junitxml="$(REPORTS)/long-$$1.xml" "$${@:2}" $(ARGS) $(or $(TEST),tests) || [ $$? = 5 ] || failed=1; }
	run parallel -m "long and not alone" $(if $(KIND),,-n 3 $(BY_FILE))
	run alone -m "long and alone"
	exit $$failed

# The released programs, for tests/e2e/test_upgrade.py and test_rolling_upgrade.py: some minutes each, once.
previous: rocksdb
	@$(HUGE_PAGES) tests/previous.sh

# Every variant of every fault, over and over, with another seed each time.
soak: setup programs faultdev venv previous
	failed=0
	"$(VENV)/bin/python" tests/soak.py --hours $(HOURS) $(ARGS) || failed=1
	$(if $(ARGS),,"$(PYTHON)" xtask/long_tests.py $(LONG_FLAGS) --endurance --again || failed=1)
	exit $$failed

# What `make test` only tries or prints, because the figures need an otherwise idle machine.
figures: setup programs faultdev venv
	run() { $(PYTEST) --on-disk -s "$$@"; }
	BIXI_TEST_KILLS=20 BIXI_TEST_READY_SECONDS=5 run tests/clients/test_kill.py
	BIXI_TEST_NODE_MIB=4000 run tests/faults/test_node_of_seven.py
	BIXI_TEST_OVERLOAD=20 run tests/faults/test_overload.py
	BIXI_TEST_NODES=6 run tests/e2e/test_nodes.py -k one_machine
	BIXI_TEST_OUTAGE=30 BIXI_TEST_PACE=100 run tests/faults/test_volumes.py -k "metaservers or leader or node_dies"
	BIXI_TEST_LONG=1 run tests/e2e/test_snapshots.py -k numbers
	BIXI_TEST_VOLUME_GIB=4 run tests/e2e/test_volume_figures.py
	BIXI_TEST_WRITES_SECONDS=10 run tests/e2e/test_zones.py tests/faults/test_bad_disk.py

# A virtual environment with the pinned clients, rebuilt when the pins change.
venv:
	@if ! cmp -s tests/requirements.txt "$(VENV)/requirements.installed"; then
	  "$(PYTHON)" -m venv --clear "$(VENV)"
	  "$(VENV)/bin/pip" install --quiet --disable-pip-version-check -r tests/requirements.txt
	  cp tests/requirements.txt "$(VENV)/requirements.installed"
	fi

# Clients and checkers that only long tests use; those tests skip without them. MinIO, Garage, Compose, OpenTofu, Kubernetes and Nomad come from conda-forge.
clients: setup venv
	@"$(VENV)/bin/pip" install --quiet --disable-pip-version-check -c tests/requirements.txt -r tests/requirements-long.txt
	[ -d "$(CLIENTS)/node_modules/@aws-sdk/s3-request-presigner" ] ||
	  npm install --loglevel=error --prefix "$(CLIENTS)" @aws-sdk/{client-s3,s3-request-presigner}@3.1203.0
	[ -d "$(CLIENTS)/node_modules/oidc-provider" ] || npm install --loglevel=error --prefix "$(CLIENTS)" oidc-provider@9.17.0
	[ -d "$(CLIENTS)/node_modules/@aws-sdk/lib-dynamodb" ] ||
	  npm install --loglevel=error --prefix "$(CLIENTS)" @aws-sdk/client-dynamodb@3.1200.0 @aws-sdk/lib-dynamodb@3.1186.0
	[ -d "$(CLIENTS)/node_modules/dynalite" ] || npm install --loglevel=error --prefix "$(CLIENTS)" dynalite@4.0.0
	# Only the source package of moto has its tests.
	if [ ! -d "$(CLIENTS)/$(MOTO)" ]; then
	  "$(VENV)/bin/pip" download --quiet --disable-pip-version-check --no-deps --no-binary moto --dest "$(CLIENTS)" $(subst -,==,$(MOTO))
	  tar --extract --no-same-owner --file "$(CLIENTS)/$(MOTO).tar.gz" --directory "$(CLIENTS)" $(MOTO)/{tests,pyproject.toml}
	fi
	if ! command -v micromamba >/dev/null; then
	  echo "clients: without micromamba, put minio, mc, garage, aws2, restic-new (restic 0.17 or later) and docker-compose on the path yourself"
	elif [ ! -x "$(CLIENTS)/conda/bin/aws2" ] || [ ! -x "$(CLIENTS)/conda/bin/garage" ] || [ ! -x "$(CLIENTS)/conda/bin/restic-new" ]; then
	  micromamba create --quiet --yes --prefix "$(CLIENTS)/conda" --channel conda-forge minio-server minio-client garage docker-compose
	  micromamba create --quiet --yes --prefix "$(CLIENTS)/aws2" --channel conda-forge 'awscli>=2'
	  ln -sf "$(CLIENTS)/aws2/bin/aws" "$(CLIENTS)/conda/bin/aws2"
	  micromamba create --quiet --yes --prefix "$(CLIENTS)/restic" --override-channels --channel conda-forge 'restic>=0.17'
	  ln -sf "$(CLIENTS)/restic/bin/restic" "$(CLIENTS)/conda/bin/restic-new"
	fi
	if ! command -v micromamba >/dev/null; then
	  echo "clients: without micromamba, set BIXI_TEST_TOFU to a conda environment with opentofu and terraform-provider-aws"
	elif [ ! -x "$(CLIENTS)/tofu/bin/tofu" ]; then
	  micromamba create --quiet --yes --prefix "$(CLIENTS)/tofu" --override-channels --channel conda-forge opentofu terraform-provider-aws
	fi
	if ! command -v micromamba >/dev/null; then
	  echo "clients: without micromamba, put kube-apiserver, kube-controller-manager, kubelet, etcd, helm and nomad on the path yourself"
	elif [ ! -x "$(CLIENTS)/orchestrators/bin/nomad" ]; then
	  micromamba create --quiet --yes --prefix "$(CLIENTS)/orchestrators" --override-channels --channel conda-forge \
	    'kubernetes-server=1.34' 'kubernetes-node=1.34' kubernetes-helm etcd nomad
	fi
	if ! command -v micromamba >/dev/null; then
	  echo "clients: without micromamba, put vault on the path yourself"
	elif [ ! -x "$(CLIENTS)/vault/bin/vault" ]; then
	  micromamba create --quiet --yes --prefix "$(CLIENTS)/vault" --override-channels --channel conda-forge vault
	fi
	"$(PYTHON)" tests/guest/host_packages.py
	"$(PYTHON)" tests/guest/disk_packages.py
	"$(PYTHON)" tests/qemu_iscsi.py

# 64 MB from Debian's mirror the first time, below ~/.cache/bixi-guest (or $BIXI_GUEST).
guest:
	@"$(PYTHON)" tests/guest/prepare.py

# Ends with the line `n seeds, f failed, r seeds/min`; fails if f > 0.
sim: setup rocksdb
	@cargo build --profile sim --quiet --package bixi-simulator --bin bixi-sim
	"$(CARGO_TARGET_DIR)/sim/bixi-sim" --seeds $(SEEDS) $(if $(SEED),--seed $(SEED)) $(WORKLOADS) $(ARGS)

seed: rocksdb
	@[ -n "$(SEED)" ] || { echo "seed: name one, as in: make seed SEED=7" >&2; exit 2; }
	$(RESTORE)
	$(CARGO) build $(QUICK) --package bixi-simulator --bin bixi-sim
	$(RECORD)
	"$(QUICK_PROGRAMS)/bixi-sim" --seed $(SEED) $(WORKLOADS) $(ARGS)

# Compiles the engines of two revisions: some minutes, once for each.
mixed-program: setup rocksdb
	@$(HUGE_PAGES) tests/mixed/build.sh

sim-mixed: mixed-program
	@"$(CARGO_TARGET_DIR)/mixed/target/release/bixi-sim-mixed" --seeds $(SEEDS) $(if $(SEED),--seed $(SEED)) $(WORKLOADS) $(ARGS)

sim-mutants: setup programs
	@"$(BIN_SIM)" --mutants $(MUTANT_SEEDS) --unaimed-seeds $(UNAIMED_SEEDS) \
	  $(if $(BUG),--injected $(BUG),--report docs/internals/injected-bugs.md --write-seeds tests/simulator/injected-seeds.txt)

# The machine must do nothing else. SEED=s draws other placements for the planning, and ARGS go to it;
# CLUSTER_ARGS go to benches/scale/run.py, whose --help lists the sizes.
scale: setup bench-programs faultdev venv
	@report=(--report docs/internals/scale.md --revision "$$(git describe --always --dirty 2>/dev/null || echo unknown)")
	"$(BIN_SCALE)" $(if $(SEED),--seed $(SEED)) "$${report[@]}" $(ARGS)
	"$(VENV)/bin/python" benches/scale/run.py --program "$(BIN)" --faultdev "$(CARGO_TARGET_DIR)/faultdev/release/faultdev" \
	  --check "$${report[@]}" $(CLUSTER_ARGS)

bench: setup bench-programs
	@for one in erasure policy reactors; do "$(CARGO_TARGET_DIR)/$(PROFILE)/$$one"; done
	BIXI="$(BIN)" benches/server.sh

# Sets `beside` to the flags that add the newest release as a column. It is built once, in ten minutes.
BESIDE_RELEASE = release=$$(tests/previous.sh --optimised); beside=($${release:+--beside "$$(basename "$$release")" "$$release/bixi"})

compare: setup build venv
	@$(if $(ARGS),beside=(),$(BESIDE_RELEASE))
	"$(VENV)/bin/python" benches/compare.py --program "$(BIN)" "$${beside[@]}" $(or $(ARGS),--write)
	$(if $(ARGS),,$(MAKE) --no-print-directory compare-files)

# nfs-ganesha takes no address to listen on unless the machine has one outside 127.0.0.0/8.
compare-nfs: setup build venv guest clients
	@PYTHONPATH=tests BIXI_TEST_PROGRAM="$(BIN)" unshare --net sh -c 'ip link set lo up && ip address add 192.0.2.1/32 dev lo && exec "$$@"' sh \
	  "$(VENV)/bin/python" benches/compare_nfs.py $(or $(ARGS),--write)

compare-files: setup build venv
	@$(if $(ARGS),beside=(),$(BESIDE_RELEASE))
	"$(VENV)/bin/python" benches/compare_files.py --program "$(BIN)" "$${beside[@]}" $(or $(ARGS),--write)

compare-volumes: setup build venv
	@$(if $(ARGS),beside=(),$(BESIDE_RELEASE))
	"$(VENV)/bin/python" benches/volumes.py --program "$(BIN)" "$${beside[@]}" $(or $(ARGS),--write)
	$(if $(ARGS),,$(MAKE) --no-print-directory compare-iscsi)

compare-iscsi: PACKAGES += tgt
compare-iscsi: setup build venv guest
	@"$(PYTHON)" tests/qemu_iscsi.py
	PYTHONPATH=tests:benches "$(VENV)/bin/python" -P benches/compare_iscsi.py --program "$(BIN)" $(or $(ARGS),--write)

compare-sick: setup build faultdev venv
	@PATH="$$PATH:$(CLIENTS)/conda/bin" PYTHONPATH=tests:tests/faults BIXI_TEST_PROGRAM="$(BIN)" \
	  "$(VENV)/bin/python" benches/compare_sick.py $(or $(ARGS),--write)

# -P leaves the order of PYTHONPATH as it is: both tests and benches have a module named `sites`.
compare-space: setup build faultdev venv
	@PATH="$$PATH:$(CLIENTS)/conda/bin" PYTHONPATH=tests:tests/faults:benches BIXI_TEST_PROGRAM="$(BIN)" \
	  "$(VENV)/bin/python" -P benches/compare_space.py $(or $(ARGS),--dir /dev/shm --write)

ceilings: setup programs build venv
	@"$(VENV)/bin/python" benches/ceilings.py --program "$(BIN)" --simulator "$(BIN_SIM)" $(ARGS)

compare-tables: setup build venv
	@PYTHONPATH=tests:benches BIXI_TEST_PROGRAM="$(BIN)" "$(VENV)/bin/python" -P benches/compare_tables.py $(or $(ARGS),--write)

compare-idle: setup build venv
	@"$(VENV)/bin/python" benches/idle.py --program "$(BIN)" $(or $(ARGS),--write)

compare-sites: setup build venv
	@PATH="$(VENV)/bin:$$PATH" "$(VENV)/bin/python" benches/sites.py --program "$(BIN)" $(ARGS)

compare-backups: setup build venv
	@PATH="$(VENV)/bin:$$PATH" "$(VENV)/bin/python" benches/backups.py --program "$(BIN)" $(ARGS)

compare-cold: setup build venv
	@PYTHONPATH=tests BIXI_TEST_PROGRAM="$(BIN)" "$(VENV)/bin/python" -P benches/cold_reads.py

compare-renames: setup build venv
	@PYTHONPATH=tests BIXI_TEST_PROGRAM="$(BIN)" "$(VENV)/bin/python" -P benches/renames.py

fuzz: setup programs
	@"$(BIN_FUZZ)" --seconds $(FUZZ_SECONDS)

# Forgets everything that `make run` stored.
clean-data:
	@[ -e "$(DATA)" ] || exit 0
	[ -f "$(DATA)/credentials" ] || { echo "clean-data: $(DATA) is not a store of bixi" >&2; exit 1; }
	rm -rf -- "$(DATA)"
