#!/bin/sh
# Formats the Go, JavaScript, TypeScript and Python files that git knows. With the argument "check" it only lists the
# files that need formatting, and fails if there are any. It installs the formatters into $TOOLS.
set -eu
cd "$(dirname "$0")/.."
. tools/installed.sh
mode=${1:-write}

golines=v0.16.1
prettier=3.10.3

# Files in testdata, and generated files, are left alone.
list_formatted() { list_files "$@" ':!*/testdata/*'; }

format_go() {
	dir=$tools/golines-$golines
	[ -d "$dir" ] || GOBIN=$dir ${GO:-go} install "github.com/golangci/golines@$golines"
	flags='--max-len=140 --no-reformat-tags --base-formatter=gofmt --ignore-generated'
	if [ "$mode" = check ]; then
		unformatted=$(list_formatted '*.go' | xargs "$dir/golines" $flags --list-files) || return
		[ -z "$unformatted" ] || { echo "$unformatted" && return 1; }
	else
		list_formatted '*.go' | xargs "$dir/golines" $flags --write-output
	fi
}

format_javascript() {
	install_npm prettier $prettier || { echo 'SKIPPED: prettier, which needs Node.js' && return; }
	[ "$mode" = check ] && action=--list-different || action='--write --log-level=warn'
	list_formatted '*.ts' '*.tsx' '*.js' '*.mjs' ':!*/jsclient/baton.mjs' ':!*/client/codes.ts' |
		xargs "$dir/node_modules/.bin/prettier" --cache --cache-location "$dir/cache" $action
}

format_python() {
	install_ruff || { echo 'SKIPPED: ruff, which needs Python with venv' && return; }
	[ "$mode" = check ] && action=--check || action=
	list_formatted '*.py' ':!*/baton/_codes.py' | xargs "$dir/bin/ruff" format --quiet --no-cache $action
}

status=0
for language in ${LANGUAGES:-go javascript python}; do
	"format_$language" || status=1
done
[ $status = 0 ] || [ "$mode" != check ] || echo 'run make fmt' >&2
exit $status
