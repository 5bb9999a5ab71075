# The parts of make soak and make extended. Both need Node.js, Python and curl. NAME.needs lists what else a part
# cannot install; see test/parts.sh.

# The search is first, because it is the likeliest to fail.
SOAK := search sim-rows test-redis test-disk matrix explore
SOAK += test-logins test-paths test-addresses test-upgrade mutants mutants-jepsen mutants-sdk

# These repeat the tests of make check at full length.
EXTENDED := test-long race-others sim-scenes sim-tables fuzz-all
EXTENDED += test-sdk-slow test-sdk-streams test-python test-python-streams test-web
# These need outside programs, root, or hours.
EXTENDED += test-tutorials test-erasure test-backup test-export test-quotas test-prometheus test-traces
EXTENDED += test-dashboard test-web-streams test-game test-chat test-yjs test-react test-proxies
EXTENDED += test-install test-helm test-lines test-capacity test-million-logins test-flood test-large-reads test-replies test-endurance

race-others.needs = cc
search.needs = git node python3
mutants-jepsen.needs = node
test-disk.needs = mounts
test-addresses.needs = linux mounts ip
test-upgrade.needs = git node npm python3
test-dashboard.needs = openssl
test-install.needs = root ip git node npm python3
test-helm.needs = root ip apt-get
test-lines.needs = linux ip node npm
test-capacity.needs = linux
test-million-logins.needs = linux
test-flood.needs = linux
test-large-reads.needs = linux
test-replies.needs = linux
test-endurance.needs = linux node npm

.PHONY: soak
soak: ## before a release: the long tests, the mutants, and make search; 100 minutes
	@HANG_MINUTES=120 MUST_BE_COMPLETE=1 $(call run_parts,$(SOAK))

.PHONY: extended
extended: ## once for a release: the tests that need outside programs, root, or hours
	@HANG_MINUTES=240 $(call run_parts,$(EXTENDED))

# A hosted runner is not root.
.PHONY: list-weekly
list-weekly:
	@echo soak search $(foreach part,$(EXTENDED),$(if $(filter root,$($(part).needs)),,$(part)))
