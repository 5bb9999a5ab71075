.PHONY: test-upgrade
test-upgrade: python-tools ## two cells under load from 0.7 to this build, back, forward and finalized; the programs of 0.7's pages, and Go's stable API; needs Node.js and git's history
	test/deploy/setup.sh
	PATH=$$PWD/test/deploy/.prometheus/bin:$$PATH BATON_UPGRADE=1 $(GO) test $(FEWER_GCS) -vet=off -count=1 -v -timeout 45m ./test/upgrade
