# Former targets, which still work. CONTRIBUTING.md and benchmarks/README.md give the commands behind them.
RUN := $(BIN)/python -m
MATRIX := $(if $(BACKEND),--backend $(BACKEND)) $(if $(QUICK),--nodes 3 --time-limit 10 --interval 3 --rate 200 --jobs 4,--time-limit 30 --jobs 2)

.PHONY: local real integration long slow browser coverage skews libraries pictures nemeses seeds verdicts generated
.PHONY: yardstick fuzz readers mutants attacks bugs known-bugs coordinator matrix

integration: real
long: soak
slow: rest-local

local: fetch
	$(PYTEST) $(LOCAL) -m 'not real'

real: fetch
	$(PYTEST) $(CLUSTERS) -m real

browser: .venv/.kernels
	$(PYTEST) tests/reports/test_browser.py

coverage: .venv/.kernels
	$(BIN)/coverage erase
	$(BIN)/coverage run -m pytest $(PARALLEL) $(CORES) $(or $(TESTS),tests/checkers)
	$(BIN)/coverage combine --quiet
	$(BIN)/coverage report

libraries: .venv/.kernels
	$(BIN)/python examples/libraries/run.py $(EXAMPLE)

pictures: .venv/.kernels
	$(RUN) benchmarks.manual.anomalies
	$(RUN) benchmarks.manual.pictures

nemeses: .venv/.kernels
	$(RUN) benchmarks.nemeses

seeds: .venv/.kernels
	$(RUN) benchmarks.simulated.runs $(or $(RUNS),1300)

verdicts: .venv/.kernels
	$(RUN) benchmarks.simulated.matrix $(or $(DRAWS),1000)

generated: .venv/.kernels
	$(RUN) benchmarks.generated

yardstick: .venv/.kernels
	$(RUN) benchmarks.yardstick.run $(HALF)

fuzz: .venv/.kernels
	$(RUN) benchmarks.simulated.runs $(RUNS)
	$(RUN) benchmarks.simulated $(SECONDS) & $(RUN) benchmarks.searches.fuzz_checkers $(SECONDS); code=$$?; \
	wait $$! && exit $$code

readers: .venv/.kernels
	$(UV_INSTALL) --quiet --group fuzz
	for reader in edn csv json log holds; do \
	$(RUN) benchmarks.searches.fuzz_readers $$reader $(or $(SECONDS),600) || exit; done

mutants: .venv/.kernels
	for part in $(or $(PART),contract checkers plan); do \
	$(RUN) benchmarks.searches.mutants $$part $(if $(JOBS),--jobs $(JOBS)) || exit; done

attacks: .venv/.kernels
	$(RUN) benchmarks.attacks.odd_runs 200 1
	$(RUN) benchmarks.attacks.kills 100 1

bugs: .venv/.kernels
	$(RUN) benchmarks.attacks.bugs

known-bugs: .venv/.kernels
	$(RUN) benchmarks.attacks.known_bugs $(ROWS) $(if $(MINUTES),--minutes $(MINUTES)) $(if $(SCHEDULER),--scheduler $(SCHEDULER))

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
