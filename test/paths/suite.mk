.PHONY: test-paths
test-paths: sdk python-package ## each promise with each client and kind of handler, through the owner, another node and another cell; needs Node.js, and installs Python
	BATON_PATHS=1 $(GO) test -count=1 -timeout 20m ./test/paths
