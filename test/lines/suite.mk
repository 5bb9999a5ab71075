.PHONY: test-lines
test-lines: sdk ## each client on slow, distant, lossy and changing lines; needs Linux with user namespaces, ip and Node.js
	BATON_LINES=1 unshare --map-root-user --net $(GO) test -count=1 -v -timeout 5m ./test/lines
