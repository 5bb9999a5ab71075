#!/bin/sh
# Runs each fuzz target for ten seconds, or only the one that a number in the argument chooses. Go keeps an input that
# fails in the package's testdata, where it becomes a fixed test.
set -eu
targets=$(git grep -o '^func Fuzz[A-Za-z0-9_]*' -- '*_test.go')
if [ $# -gt 0 ]; then
	targets=$(echo "$targets" | sed -n "$(($1 % $(echo "$targets" | wc -l) + 1))p")
fi
echo "$targets" | while read -r file name; do
	${GO:-go} test -C "$(dirname "$file")" -vet=off -run '^$' -fuzz "^$name\$" -fuzztime 10s -parallel 1 .
done
