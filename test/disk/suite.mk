.PHONY: test-disk
test-disk: ## clients fill, overwrite and empty three nodes on small volumes of their own; needs Linux with mount namespaces, and 4 GiB of memory
	BATON_DISK=1 $(GO) test -count=1 -v -timeout 1h -exec 'unshare --map-root-user --mount' ./test/disk
