#!/bin/sh
# Runs each fuzz target for ten seconds, or only the one that a number in the argument chooses. Go keeps an input that
# fails in the package's testdata, where it becomes a fixed test.
set -eu
targets=$(git grep -o '^func Fuzz[A-Za-z0-9_]*' -- '*_test.go')
if [ $# -gt 0 ]; then
	targets=$(echo "$targets" | sed -n "$(($1 % $(echo "$targets" | wc -l) + 1))p")
fi
# An interrupt ends each run, because with -fuzztime Go 1.26 can report its own deadline as a failure (go.dev/issue/75804).
# Without a limit, minimizing the first interesting input can take the whole run.
echo "$targets" | while read -r file name; do
	${GO:-go} test -C "$(dirname "$file")" -vet=off -run '^$' -fuzz "^$name\$" -fuzzminimizetime 100x -parallel 1 \
		-exec 'timeout --foreground --preserve-status --signal INT 10' .
done
