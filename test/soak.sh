#!/bin/sh
# Runs suites one after another, and prints a table of the results. A suite that fails does not stop the others.
# Each argument is a target of make, followed by what it needs: root, linux, mounts (mount namespaces), or programs.

has() {
	case $1 in
	root) [ "$(id -u)" = 0 ] ;;
	linux) [ "$(uname)" = Linux ] ;;
	mounts) unshare --map-root-user --mount true 2>/dev/null ;;
	*) command -v "$1" >/dev/null ;;
	esac
}

table=
status=0
for argument; do
	suite=${argument%% *}
	missing=
	for need in ${argument#"$suite"}; do
		has "$need" || missing="$missing $need"
	done
	start=$(date +%s)
	if [ -n "$missing" ]; then
		result="skipped: needs$missing"
	elif ${MAKE:-make} "$suite"; then
		result="passed after $((($(date +%s) - start + 30) / 60)) min"
	else
		result="FAILED after $((($(date +%s) - start + 30) / 60)) min"
		status=1
	fi
	table=$(printf '%s\n%-16s %s' "$table" "$suite" "$result")
done
echo "$table"
exit $status
