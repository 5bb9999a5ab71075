SOAK += test-tutorials
test-tutorials.needs = node npm python3 curl

.PHONY: test-tutorials
test-tutorials: build sdk ## each tutorial from baton new to a room that survives a kill, and the code of the guides; needs Node.js and curl, and installs Python
	sdk/python/tests/setup.sh
	BATON_TUTORIALS=1 $(GOTEST) -count=1 -v ./test/tutorials
