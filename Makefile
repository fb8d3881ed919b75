# Every target first makes what it needs. `make` alone lists the everyday targets; CONTRIBUTING.md has the others.
# This file must work on macOS, too: with GNU Make 3.81, a POSIX shell and BSD's tools.
PYTHON ?= python3
BIN := .venv/bin
PIP := $(BIN)/python -m pip
# Without --python, uv installs into the environment that the user has activated.
UV_INSTALL := $(BIN)/uv pip install --python $(BIN)/python
PYTEST := $(BIN)/python -m pytest
MATRIX := $(if $(BACKEND),--backend $(BACKEND)) $(if $(QUICK),--nodes 3 --time-limit 10 --interval 3 --rate 200 --jobs 4,--time-limit 30 --jobs 2)
PARALLEL := --durations 10 --costs 30 --dist worksteal --numprocesses
CORES := $(shell command -v nproc >/dev/null && nproc || getconf _NPROCESSORS_ONLN)
# The tests that start no cluster. Some of them wait, so they get more processes than there are cores.
LOCAL := $(PARALLEL) $(shell expr $(CORES) + 2)
# Each process has one cluster at a time.
CLUSTERS := $(PARALLEL) 3
BESIDE := $(MAKE) --no-print-directory --jobs 3 --keep-going
SYNC := $(if $(filter output-sync,$(.FEATURES)),--output-sync)

# Images of containers often set this. Then each of the tests' many processes compiles every module again, for a second.
unexport PYTHONDONTWRITEBYTECODE
# With these, pip would install outside of .venv.
unexport PIP_PREFIX PIP_PYTHON PIP_ROOT PIP_TARGET PIP_USER

.PHONY: help setup demo fetch test test-all rest rest-local rest-real local real quick slow soak integration long libraries wording coverage browser docs pictures lint bench nemeses seeds verdicts generated yardstick fuzz readers mutants attacks bugs known-bugs coordinator matrix skews lock clean

# List the targets.
help:
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-12s %s\n", $$1, $$2}' $(MAKEFILE_LIST)
	@echo 'CONTRIBUTING.md lists the other targets.'

demo: $(BIN)/kingslayer  ## faults at the leader of five real etcd nodes, and the page of their promises
	@$(BIN)/python examples/demo.py

setup: .venv/.kernels  ## create .venv for development, with compiled kernels
	@echo 'Ready. To use the command `kingslayer` in this shell, type:  . $(BIN)/activate'

# What a run needs. uv takes seconds where pip takes a minute; pip does it where uv cannot. `ensurepip` is a step of its
# own, because it shows its progress. If it is missing, the second `venv` says which package to install.
$(BIN)/kingslayer: requirements.lock pyproject.toml
	@$(PYTHON) -c 'import sys; sys.version_info < (3, 11) and sys.exit(sys.argv[1] % sys.version.split()[0])' \
	'kingslayer needs Python 3.11 or newer, and $(PYTHON) is %s. Name another one: make $(MAKECMDGOALS) PYTHON=python3.12'
	$(PYTHON) -m venv --without-pip .venv && $(BIN)/python -m ensurepip || $(PYTHON) -m venv .venv
	$(PIP) install uv && $(UV_INSTALL) --constraint requirements.lock --editable . || \
	{ $(PIP) install --requirement requirements.lock && $(PIP) install --no-deps --no-build-isolation --editable .; }
	$@ --version
	@touch -c $@

# What development needs besides.
.venv/.stamp: $(BIN)/kingslayer
	$(UV_INSTALL) --requirement requirements.lock || $(PIP) install --requirement requirements.lock
	@touch $@

.venv/.kernels: .venv/.stamp setup.py $(wildcard */_kernels/*.p* src/kingslayer/_kernels/*.p* src/kingslayer/addons/*/_kernels/*.p*)
	$(BIN)/python setup.py --quiet build_ext --inplace
	@touch $@

# Fetch the servers and build the images that `make test-all` needs; its tests download nothing.
fetch: .venv/.kernels
	$(BIN)/python -m tests.fetch

test: .venv/.kernels  ## lint, types, the quick tests, and real etcd under faults (five minutes on two cores)
	$(BESIDE) quick lint

test-all: test  ## the whole gate: `make test`, the manual, and every other test that needs no luck
	$(MAKE) --no-print-directory rest

# `make test` without lint and types.
quick: .venv/.kernels
	$(BIN)/python -m tests.fetch etcd
	$(PYTEST) $(PARALLEL) $(CORES) -m 'not slow'

# The parts run side by side, because the tests on real nodes mostly wait. Each prints its output when it ends.
# What `make test-all` adds to `make test`.
rest: .venv/.kernels
	$(BIN)/python -m tests.same_host $(BESIDE) $(SYNC) rest-real rest-local docs

rest-local: fetch
	$(PYTEST) $(LOCAL) -m 'slow and not real'

rest-real: fetch
	$(PYTEST) $(CLUSTERS) -m 'slow and real'

# All tests of the gate that start no cluster.
local: fetch
	$(PYTEST) $(LOCAL) -m 'not real'

# All tests of the gate on real nodes, three clusters at a time.
real: fetch
	$(PYTEST) $(CLUSTERS) -m real

soak: .venv/.kernels  ## real races, other people's servers and older versions, as rates (TESTS=…: some of them; ROUNDS=…: runs of each test)
	$(PYTEST) $(PARALLEL) 2 --soak --rounds $(or $(ROUNDS),1) --timeout 900 --snapshot-warn-unused $(TESTS)

# Earlier names.
integration: real
long: soak
slow: rest-local

# Released libraries under faults, each in an environment of its own (EXAMPLE=…: one folder of examples/libraries).
libraries: .venv/.kernels
	$(BIN)/python examples/libraries/run.py $(EXAMPLE)

wording: fetch  ## write the product's messages into the tests' snapshot files; then read their diff (TESTS=…: some tests)
	$(PYTEST) --numprocesses $(CORES) --snapshot-update -m syrupy_snapshot $(TESTS)

# The lines and branches of checkers/ that its tests miss (TESTS=…: other tests).
coverage: .venv/.kernels
	$(BIN)/coverage erase
	$(BIN)/coverage run -m pytest $(PARALLEL) $(CORES) $(or $(TESTS),tests/checkers)
	$(BIN)/coverage combine --quiet
	$(BIN)/coverage report

# Click through every page in Chromium, which must be installed.
browser: .venv/.kernels
	$(PYTEST) tests/reports/test_browser.py

docs: .venv/.stamp  ## build the documentation as a site in build/site; it needs no network
	$(BIN)/zensical build --strict

# Write docs/anomalies and the pictures of pages in docs/images; it needs Chromium.
pictures: .venv/.kernels
	$(BIN)/python -m benchmarks.manual.anomalies
	$(BIN)/python -m benchmarks.manual.pictures

lint: .venv/.stamp  ## lint and format of all code, and the types of the source
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy

# Measure the figures of docs/benchmarks.md.
bench: .venv/.kernels
	$(BIN)/python -m benchmarks

# Every fault on real servers: whether it is verified, and how long it takes, as a table.
nemeses: .venv/.kernels
	$(BIN)/python -m benchmarks.nemeses

# The coordinator in virtual time: 100 seeds of each workload, with all faults (RUNS=…: in all).
seeds: .venv/.kernels
	$(BIN)/python -m benchmarks.simulated.runs $(or $(RUNS),1300)

# Correct and broken servers under drawn circumstances, in virtual time: 1,000 draws (DRAWS=…).
verdicts: .venv/.kernels
	$(BIN)/python -m benchmarks.simulated.matrix $(or $(DRAWS),1000)

# Correct and wrong servers that are generated from the specifications, in virtual time (20 minutes).
generated: .venv/.kernels
	$(BIN)/python -m benchmarks.generated

# How many mechanical mutants of a small lock service and a small task queue the suite fails (HALF=tuning).
yardstick: .venv/.kernels
	$(BIN)/python -m benchmarks.yardstick.run $(HALF)

# 10,000 simulated runs (RUNS=…); then simulated Raft, and the checkers against their oracle, for SECONDS=… or until it is interrupted.
fuzz: .venv/.kernels
	$(BIN)/python -m benchmarks.simulated.runs $(RUNS)
	$(BIN)/python -m benchmarks.simulated $(SECONDS) & $(BIN)/python -m benchmarks.searches.fuzz_checkers $(SECONDS); code=$$?; \
	wait $$! && exit $$code

# Fuzz the readers of EDN, CSV, JSON, logs and holds with atheris, each for ten minutes (SECONDS=…).
readers: .venv/.kernels
	$(UV_INSTALL) --quiet --group fuzz
	for reader in edn csv json log holds; do \
	$(BIN)/python -m benchmarks.searches.fuzz_readers $$reader $(or $(SECONDS),600) || exit; done

# Small mistakes in the contract, the evidence, some checkers, the judge and the plan, each of which must fail a test (PART=contract JOBS=1).
mutants: .venv/.kernels
	for part in $(or $(PART),contract checkers plan); do \
	$(BIN)/python -m benchmarks.searches.mutants $$part $(if $(JOBS),--jobs $(JOBS)) || exit; done

# 200 runs with odd settings, which must accuse nobody, and 100 kills, which must leave nothing (2 hours, as root).
attacks: .venv/.kernels
	$(BIN)/python -m benchmarks.attacks.odd_runs 200 1
	$(BIN)/python -m benchmarks.attacks.kills 100 1

# How soon the workloads find each deliberate bug, as docs/bugs.md (4 hours; it can be interrupted).
bugs: .venv/.kernels
	$(BIN)/python -m benchmarks.attacks.bugs

# Which published bugs of released systems a hunt finds (75 minutes; it resumes; ROWS=etcd-14370 MINUTES=20 SCHEDULER=…).
known-bugs: .venv/.kernels
	$(BIN)/python -m benchmarks.attacks.known_bugs $(ROWS) $(if $(MINUTES),--minutes $(MINUTES)) $(if $(SCHEDULER),--scheduler $(SCHEDULER))

# Each valid run leaves a file, so the next call goes on where the last one stopped. `make -k -j 4` does four at a time.
SEEDS ?= 50
WORKLOADS ?= register set append lock election task-claim watch lease membership txn-append txn-register bank keyspace
NEMESIS ?= all
SERIES := store/coordinator/$(or $(BACKEND),netns)-$(NEMESIS)
# 50 seeds of every workload on the coordinator, with all faults (6 hours without -j; it can be interrupted).
coordinator: $(foreach seed,$(shell seq $(SEEDS)),$(WORKLOADS:%=$(SERIES)/$(seed)/%.valid))

$(SERIES)/%.valid: | .venv/.kernels
	@mkdir -p $(@D)
	$(BIN)/kingslayer run coordinator --nodes 5 --workload $(*F) --nemesis $(NEMESIS) --time-limit 30 --seed $(*D) \
	--backend $(or $(BACKEND),netns) --store store/coordinator >$(@:.valid=.log) 2>&1 || { tail -n 20 $(@:.valid=.log); false; }
	@mv $(@:.valid=.log) $@

# The systems of the second campaign promise less than the workloads check. So anomalies are expected there, and do not fail.
# Every workload on every system, with and without faults, as tables (QUICK=1: shorter; BACKEND=netns).
matrix: .venv/.kernels
	code=0; $(BIN)/kingslayer campaign etcd zookeeper consul $(MATRIX) || code=$$?; \
	$(BIN)/kingslayer campaign nats redis redlock $(MATRIX) || test $$? -eq 1 || code=$$?; exit $$code

# 500 skews of a busy server's clock, and 500 kills of the injector.
skews: .venv/.kernels
	KINGSLAYER_SKEW_CYCLES=500 $(PYTEST) tests/clusters/agent/test_clock_survival.py --timeout=0

# Resolve requirements.lock anew.
lock: .venv/.stamp
	$(BIN)/uv pip compile --quiet --universal --generate-hashes --no-emit-index-url --no-emit-find-links --extra etcd --extra dev --output-file requirements.lock pyproject.toml

clean: $(BIN)/kingslayer  ## remove what crashed runs left behind
	$(BIN)/kingslayer clean
