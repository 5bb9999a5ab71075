SOAK += test-paths
test-paths.needs = node npm python3

.PHONY: test-paths
test-paths: sdk ## each promise with each client and kind of handler, through the owner, another node and another cell; needs Node.js, and installs Python
	sdk/python/tests/setup.sh
	BATON_PATHS=1 $(GO) test -count=1 -timeout 20m ./test/paths
