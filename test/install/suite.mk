# These tests run in namespaces of their own, so no process, mount or address outlives them.
ISOLATED = PATH="$(TOOLS)/kubernetes/bin:$$PATH" BATON_DIST=$(CURDIR)/dist $(GO) test -count=1 -v -timeout 20m \
  -exec 'unshare --net --uts --mount --pid --fork --kill-child --mount-proc' ./test/install

.PHONY: test-install
test-install: export CLIENTS = 1
test-install: release-native python-tools ## each install line for the last commit, with a login through each store; a first cluster in network namespaces; needs root and iproute2
	BATON_DIST=$(CURDIR)/dist $(GO) test -count=1 -v -timeout 30m ./test/install -run 'TestInstallLines|TestProjectSurvives'
	$(ISOLATED) -run 'TestFirstCluster|TestDebianPackage'

.PHONY: test-helm
test-helm: release-native ## the chart in a real Kubernetes under load: install, scale, upgrade, roll back, add and remove a cell; needs root on Debian, installs what it needs
	TOOLS=$(TOOLS) test/install/setup.sh
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags '-s -w -X main.version=next' -o dist/next ./cmd/baton
	$(TOOLS)/kubernetes/bin/docker-compose -f deploy/compose.yaml config -q
	$(TOOLS)/kubernetes/bin/docker-compose -f deploy/compose.yaml -f deploy/compose.redis.yaml config -q
	$(ISOLATED) -run 'TestHelm$$'
	$(ISOLATED) -run TestHelmCells

# bin/baton stands for a release here. Each test needs namespaces of its own.
.PHONY: test-addresses
test-addresses: build ## three machines return by themselves from a power cut, and at new addresses; needs Linux with user namespaces, and ip
	mkdir -p bin/dist && cd bin/dist && tar -cf baton_dev_linux_$$($(GO) env GOARCH).tar.gz -C .. baton && sha256sum baton_* >checksums.txt
	set -e; for test in TestAnyTwoMachinesReturn TestAllMachinesReturn TestSingleMachineReturns; do BATON_DIST=$(CURDIR)/bin/dist $(GOTEST) -count=1 -v -run $$test \
	  -exec 'unshare --map-root-user --net --uts --mount --pid --fork --kill-child --mount-proc' ./test/install; done
