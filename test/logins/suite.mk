.PHONY: test-logins
test-logins: sdk python-tools-if-possible ## one table of tests on the stores for scs, express-session and Django, with three nodes
	cd test/logins && BATON_LOGINS=1 $(GOTEST) -parallel 16
