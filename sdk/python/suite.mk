SOAK += test-python
test-python.needs = python3

.PHONY: test-python
test-python: build ## the Python package, installed with pip: client, handlers, LangGraph and examples/fastapi against three nodes; installs what it needs
	sdk/python/tests/setup.sh
	bin/python-env/bin/mypy --strict --cache-dir bin/mypy-cache sdk/python/src/baton sdk/python/tests/typing_checks.py examples/fastapi/main.py
	bin/python-env/bin/pytest -q sdk/python
