# Everything a newcomer types: each target does its own set-up.
PYTHON ?= python3
VENV := .venv
# Without bytecode on disk, each of the many processes that tests start would compile all modules again.
unexport PYTHONDONTWRITEBYTECODE

RUN := OMP_NUM_THREADS=1 $(VENV)/bin/python
# With uv, from where the user's pip would install; with pip where uv fails.
INSTALL := $(VENV)/bin/python requirements/install.py -c requirements/constraints.txt

.PHONY: help demo example-air example-defects example-speech example-text homogeneous ledger peers privacy test test-fast test-all test-release test-gpu test-numpy1 test-numpy1-all test-federated test-slurm test-anvil test-split test-report lint docs reference federated clean

help:  ## list these targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / {printf "make %-16s %s\n", $$1, $$2}' Makefile

$(VENV)/core: requirements.txt requirements/constraints.txt
	@$(PYTHON) requirements/check_system.py
	$(PYTHON) -m venv $(VENV)
	$(INSTALL) -r requirements.txt
	@touch $@

$(VENV)/dev: $(VENV)/core requirements/dev.txt requirements/peers.txt
	$(INSTALL) -r requirements/dev.txt
	@touch $@

demo: $(VENV)/core  ## train 8 workers on the embedded digits, leave plots
	$(RUN) main.py --run_name demo --overwrite
	@echo "open results/demo/report.html in a browser"

example-air: $(VENV)/core  ## PM10 at 69 stations: gossip, a server, each alone, all data in one place, and influence
	$(RUN) examples/air/compare.py

example-speech: $(VENV)/core  ## which language is spoken? Debian's telephone prompts, examples/speech
	$(RUN) examples/speech/sounds.py results/speech/sounds
	$(RUN) examples/speech/compare.py results/speech/sounds

example-text: $(VENV)/core  ## a language model with a worker for each book of the Bible, from Debian's packages, examples/text
	$(RUN) examples/text/books.py results/text/books
	$(RUN) examples/text/compare.py results/text/books

$(VENV)/elpv: $(VENV)/core
	$(INSTALL) elpv-dataset==1.0.0.post1
	@touch $@

example-defects: $(VENV)/elpv  ## defective solar cells (91 MB, CC BY-NC-SA 4.0); minutes (examples/defects/)
	$(RUN) examples/defects/compare.py

$(VENV)/homogeneous: $(VENV)/core requirements/homogeneous.txt
	$(INSTALL) -r requirements/homogeneous.txt
	@touch $@

homogeneous: $(VENV)/homogeneous  ## an agent learns which node trains next (docs/manual/homogeneous.md)
	$(RUN) -m homogeneous --resume

$(VENV)/privacy: $(VENV)/core requirements/privacy.txt
	$(INSTALL) -r requirements/privacy.txt
	@touch $@

privacy: $(VENV)/privacy  ## what --dp_noise needs: Opacus counts epsilon (docs/manual/privacy.md)

$(VENV)/ledger: $(VENV)/core requirements/ledger.txt
	$(INSTALL) -r requirements/ledger.txt
	@touch $@

ledger: $(VENV)/ledger  ## what records, contracts and payouts need (docs/manual/ledger.md)

$(VENV)/peers: $(VENV)/core requirements/peers.txt
	$(INSTALL) -r requirements/peers.txt
	@touch $@

peers: $(VENV)/peers  ## what real owners need, each on its own machine (docs/manual/peers.md)

test: $(VENV)/dev  ## the fast tests of the experiment, one process a core
	$(RUN) -m pytest -n auto --dist worksteal

# Other applications, the benchmarks and the simulated GPU. tests/conftest.py reads this line.
ONLY_IN_TEST_ALL := tests/benchmarks/ tests/federated/ tests/gpu/ tests/homogeneous/ tests/ledger/ tests/valuation/
FAST_TESTS := tests $(ONLY_IN_TEST_ALL:%=--ignore=%)

test-fast: $(VENV)/dev  ## also the fast tests of data, networks, owners, the API and the docs
	$(RUN) -m pytest $(FAST_TESTS) -n auto --dist worksteal

$(VENV)-numpy1/done: requirements/numpy1.txt requirements/constraints-numpy1.txt requirements.txt requirements/dev.txt requirements/peers.txt
	@$(PYTHON) requirements/check_system.py
	$(PYTHON) -m venv $(VENV)-numpy1
	$(VENV)-numpy1/bin/python requirements/install.py -r requirements/numpy1.txt -c requirements/constraints-numpy1.txt
	@touch $@

NUMPY1 := OMP_NUM_THREADS=1 LOKY_MAX_CPU_COUNT=2 $(VENV)-numpy1/bin/python -m pytest -n auto --dist worksteal

test-numpy1: $(VENV)-numpy1/done  ## part of the fast tests with NumPy 1, and the comparisons with pyDVL; a minute
	$(NUMPY1) $$(grep -rl --include='test_*.py' mark.numpy1 tests) -m "numpy1 and not release" -k "not slow or influence_if or valuation"

test-numpy1-all: $(VENV)-numpy1/done  ## all fast tests with NumPy 1
	$(NUMPY1) $(FAST_TESTS)

TESTS := tests  # 'make test-all TESTS=tests/data' runs a part
# 'make test-all SKIP=fast' leaves out what 'make test-fast' runs.
SKIP :=

test-all: $(VENV)/dev $(VENV)/homogeneous $(VENV)/ledger $(VENV)/privacy $(VENV)/slurm  ## the slow tests too, and those of applications with packages of their own
	$(RUN) -m pytest $(TESTS) -n auto --dist worksteal --durations 200 --junit-xml build/test-all.xml \
		-m "not release and not deployment and not slurm and not anvil and not mesh and not browser$(if $(SKIP), and not $(SKIP))"

test-release: $(VENV)/dev $(VENV)/homogeneous $(VENV)/ledger $(VENV)/privacy  ## before a release: the benchmarks' quality, and the further cases of slow tests
	$(RUN) -m pytest $(TESTS) -n auto --dist worksteal -m "release and not anvil and not mesh and not browser"

test-gpu: $(VENV)/core  ## on a GPU: compare it with the CPU, and prune with each named network; all other tests hide it
	$(RUN) -m benchmarks.device.gpu --quick --only correctness pruning synchronizations resume

$(VENV)/slurm: $(VENV)/core requirements/slurm.txt
	$(INSTALL) -r requirements/slurm.txt
	@touch $@

test-slurm: $(VENV)/dev $(VENV)/slurm  ## coalitions and a sweep as jobs of a SLURM of one node (Debian: slurmctld slurmd slurm-client munge)
	$(RUN) -m pytest tests/extras/clusters/test_slurm.py -m slurm -rs

ANVIL := $(VENV)/anvil/node_modules/.bin

$(ANVIL)/anvil: $(VENV)/core
	npm install --silent --no-audit --no-fund --prefix $(VENV)/anvil @foundry-rs/anvil@1.7.1
	@touch $@

test-anvil: $(VENV)/dev $(VENV)/ledger $(ANVIL)/anvil  ## the contracts' tests on a second implementation of the EVM (npm)
	PATH="$(CURDIR)/$(ANVIL):$$PATH" $(RUN) -m pytest tests/ledger -m anvil

test-split: $(VENV)/dev  ## meshes of pipelines, and stages that are killed, stopped and restarted; five minutes
	$(RUN) -m pytest tests/workers/parallel/test_split_processes.py -n auto -m mesh

$(VENV)/docs: $(VENV)/core requirements/docs.txt
	$(INSTALL) -r requirements/docs.txt
	@touch $@

docs: $(VENV)/docs  ## the pages as a site with search; fails for a broken link or a page that the nav lacks
	$(RUN) -m docs.tools.build_site
	@echo "open build/site/index.html in a browser"

reference: $(VENV)/core  ## write docs/reference/ again, from the parsers and the docstrings
	$(RUN) -m docs.tools.write_reference

$(VENV)/browser: $(VENV)/dev requirements/browser.txt
	$(INSTALL) -r requirements/browser.txt
	@touch $@

test-report: $(VENV)/browser $(VENV)/docs  ## reports and the site in headless Chromium, which must be installed (Debian: apt install chromium); a minute
	$(RUN) -m pytest tests/visualization/report tests/project/test_site.py -m browser -rs

test-federated: $(VENV)/dev $(VENV)-federated/done  ## the Flower deployment on loopback, about five minutes
	$(RUN) -m pytest tests/federated/test_federated.py -m deployment

$(VENV)-federated/done: requirements/federated.txt requirements.txt
	@$(PYTHON) requirements/check_system.py
	$(PYTHON) -m venv $(VENV)-federated
	$(VENV)-federated/bin/python requirements/install.py -r requirements/federated.txt
	@touch $@

federated: $(VENV)-federated/done  ## Flower, in an environment of its own (docs/manual/distributing.md)

lint: $(VENV)/dev  ## check the code with ruff and mypy
	$(VENV)/bin/ruff check .
	$(VENV)/bin/mypy

clean:  ## delete the environments; your runs and data stay
	rm -rf $(VENV) $(VENV)-federated $(VENV)-numpy1
