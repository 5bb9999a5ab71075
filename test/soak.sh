#!/bin/sh
# Runs suites one after another, and prints a table of the results. A suite or a part that fails does not stop the others.
# Each argument is a target of make, its time limit in minutes (0 for none), and what it needs: root, linux, mounts
# (mount namespaces), or programs. SLOWDOWN multiplies the limits.

has() {
	case $1 in
	root) [ "$(id -u)" = 0 ] ;;
	linux) [ "$(uname)" = Linux ] ;;
	mounts) unshare --map-root-user --mount true 2>/dev/null ;;
	*) command -v "$1" >/dev/null ;;
	esac
}

# run_suite sets result, and returns 1 if the suite has failed.
run_suite() {
	suite=$1
	limit=$(awk "BEGIN { print $2 * ${SLOWDOWN:-1} }")
	shift 2
	missing=
	for need; do
		has "$need" || missing="$missing $need"
	done
	if [ -n "$missing" ]; then
		result="skipped: needs$missing"
		return 0
	fi

	start=$(date +%s)
	timeout --kill-after=30 "${limit}m" ${MAKE:-make} --keep-going "$suite" &
	group=$!
	wait $group
	code=$?
	kill -KILL -$group 2>/dev/null # a process that is left would slow the next suite down
	took="$((($(date +%s) - start + 30) / 60))"
	[ "$limit" = 0 ] || took="$took of $limit"
	case $code in
	0) result="passed after $took min" ;;
	124 | 137) result="TIMED OUT after $took min" ;;
	*) result="FAILED after $took min" ;;
	esac
	[ $code = 0 ]
}

# timeout gives each suite a process group of its own, which the terminal's signals do not reach.
group=
trap 'kill $group 2>/dev/null; wait; echo "$table"; exit 130' HUP INT TERM

table=
status=0
for argument; do
	run_suite $argument || status=1
	table=$(printf '%s\n%-16s %s' "$table" "$suite" "$result")
done
echo "$table"
exit $status
