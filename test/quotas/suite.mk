QUOTAS ?= store follow tasks messages streams together room chats batch tokens

.PHONY: test-quotas
test-quotas: build sdk ## twenty greedy accounts block nobody, and honest users meet no limit; or only QUOTAS="store room"; Linux
	@failed=; for name in $(QUOTAS); do node test/quotas/run.mjs $$name || failed="$$failed $$name"; done; \
	[ -z "$$failed" ] || { echo "FAILED:$$failed"; exit 1; }
