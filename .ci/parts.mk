# The parts of `make test` and `make test-all`, which run side by side. CI gives some of them a machine of their own.
# The tests that start no cluster. Some of them wait, so they get more processes than there are cores.
LOCAL := $(PARALLEL) $(shell expr $(CORES) + 2)
# Each process has one cluster at a time.
CLUSTERS := $(PARALLEL) 3
SYNC := $(if $(filter output-sync,$(.FEATURES)),--output-sync)
CHOICE := --tier=rest
# syrupy takes the snapshot of a case that another tier runs for an unused one. `make wording` deletes those that are.
TIER := $(PYTEST) --snapshot-warn-unused
# Some folders have only one kind of test. pytest's code for no tests is 5.
MAY_BE_EMPTY = $(if $(TESTS),|| [ $$? = 5 ])

.PHONY: costs fetch quick chosen rest rest-local rest-real

# Fetch the servers and build the images that `make test-all` needs; its tests download nothing.
fetch: .venv/.kernels
	$(BIN)/python -m tests.fetch

# `make test` without lint and types.
quick: .venv/.kernels
	$(BIN)/python -m tests.fetch etcd
	$(TIER) $(PARALLEL) $(CORES) --tier=cheap

# The parts run side by side, because the tests on real nodes mostly wait. Each prints its output when it ends.
# What `make test-all` adds to `make test`.
rest: .venv/.kernels
	$(BIN)/python -m tests.same_host $(BESIDE) $(SYNC) rest-real rest-local docs

# What .ci/run adds to `make test`: tests/tiers.py chooses among the rest.
chosen:
	$(MAKE) --no-print-directory rest CHOICE=--tier=chosen

# Runs the gate's tests, and records what each costs in tests/costs.json. TESTS=… names some of them.
costs: fetch
	$(BIN)/python -m tests.same_host $(BESIDE) $(SYNC) rest-real rest-local CHOICE='--record-costs $(TESTS)'

rest-local: fetch
	$(TIER) $(LOCAL) -m 'not real' $(CHOICE) $(MAY_BE_EMPTY)

rest-real: fetch
	$(TIER) $(CLUSTERS) -m real $(CHOICE) $(MAY_BE_EMPTY)
