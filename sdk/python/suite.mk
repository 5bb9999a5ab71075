CHECK += test-python-quick

HAS_PYTHON = python3 -c 'import sys, ensurepip; sys.exit(sys.version_info < (3, 11))' 2>/dev/null

.PHONY: python-tools python-tools-if-possible python-package
python-tools:
	sdk/python/tests/setup.sh tools

python-tools-if-possible:
	@if $(HAS_PYTHON); then sdk/python/tests/setup.sh tools; fi

python-package: python-tools
	sdk/python/tests/setup.sh

.PHONY: python-types
python-types: python-tools-if-possible
	@if $(HAS_PYTHON); \
	then bin/python-env/bin/mypy --strict --cache-dir bin/mypy-cache sdk/python/src/baton examples/guides/python; \
	else echo 'SKIPPED: mypy, which needs Python 3.11 or later with venv'; fi

.PHONY: test-python
test-python: build python-package ## the Python package, installed with pip: client, handlers, LangGraph and examples/fastapi against three nodes; installs what it needs
	bin/python-env/bin/mypy --strict --cache-dir bin/mypy-cache sdk/python/src/baton sdk/python/tests/typing_checks.py examples/fastapi/main.py
	bin/python-env/bin/pytest -q sdk/python

.PHONY: test-python-quick
test-python-quick: build ## the quick tests of the Python package, which start no node, and random agents with crashes, compared with plain LangGraph; installs what it needs
	@if $(HAS_PYTHON); \
	then sdk/python/tests/quick.sh; \
	else echo 'SKIPPED: the tests of the Python package, which need Python 3.11 or later with venv'; fi

.PHONY: test-python-streams
test-python-streams: build sdk python-tools ## make test-sdk-streams, with handlers in Python
	cd sdk/typescript && BATON_PYTHON="$(CURDIR)/bin/python-env/bin/python" PYTHONPATH="$(CURDIR)/sdk/python/src" node --test-reporter=spec test/e2e-streams.js
