#!/bin/sh
# Runs oxlint on JavaScript and TypeScript, and ruff on Python, tests included. It leaves out the files in unlinted.txt, which
# are older than these checks. Never add a file to that list.
set -eu
cd "$(dirname "$0")/.."
. tools/installed.sh

oxlint=1.101.0

list_linted() { list_files "$@" | grep -vxFf tools/unlinted.txt || true; }

status=0
while read -r file; do
	[ -f "$file" ] || { echo "remove $file from tools/unlinted.txt: it is gone" >&2 && status=1; }
done <tools/unlinted.txt

if install_npm oxlint $oxlint; then
	list_linted '*.ts' '*.tsx' '*.mts' '*.cts' '*.js' '*.jsx' '*.mjs' '*.cjs' |
		xargs -r "$dir/node_modules/.bin/oxlint" --deny-warnings --no-ignore || status=1
else
	echo 'SKIPPED: oxlint, which needs Node.js'
fi
if install_ruff; then
	list_linted '*.py' '*.pyi' | xargs -r "$dir/bin/ruff" check --quiet --no-cache || status=1
else
	echo 'SKIPPED: ruff, which needs Python with venv'
fi
exit $status
