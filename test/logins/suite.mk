.PHONY: test-logins
test-logins: sdk python-tools-if-possible ## the table of tests on the stores for scs, express-session and Django, with more random orders than in make check, and moves of 10,000 logins in and back
	test/redis/setup.sh javascript
	cd test/logins && $(GOTEST) -count=1 -parallel 16 -timeout 40m
