#!/bin/sh
# Runs targets of make one after another, and prints a table with the result, the elapsed time and the processor time of
# each. A part that fails does not stop the others. The exit status is 0 only if all parts have run and passed.
#
# Each argument is a target, followed by what it needs: root, linux, mounts (mount namespaces), or programs. If
# HANG_MINUTES is set, a part that takes so long is stopped, because it hangs.

has() {
	case $1 in
	root) [ "$(id -u)" = 0 ] ;;
	linux) [ "$(uname)" = Linux ] ;;
	mounts) unshare --map-root-user --mount true 2>/dev/null ;;
	*) command -v "$1" >/dev/null ;;
	esac
}

# read_clocks sets now, and used to the processor seconds of the processes that have ended. In a pipe, times would
# report those of a new shell.
read_clocks() {
	now=$(date +%s)
	times >"$clock_file"
	used=$(awk -F '[ms ]+' 'NR == 2 { printf "%.0f", 60 * ($1 + $3) + $2 + $4 }' "$clock_file")
}

run_make() {
	if [ -z "${HANG_MINUTES-}" ]; then
		${MAKE:-make} --no-print-directory "$1"
		return
	fi
	timeout --kill-after=30 "${HANG_MINUTES}m" ${MAKE:-make} --no-print-directory "$1" &
	group=$!
	wait $group
	code=$?
	kill -KILL -$group 2>/dev/null # a process that is left would slow the next part down
	return $code
}

# run_part sets part and result, and updates verdict.
run_part() {
	part=$1
	shift
	for need; do
		if ! has "$need"; then
			result="skipped: needs $need"
			[ $verdict = FAILED ] || verdict=INCOMPLETE
			return
		fi
	done
	run_make "$part"
	case $? in
	0) result=passed ;;
	124 | 137) result=HANGS ;;
	*) result=FAILED ;;
	esac
	[ $result = passed ] || verdict=FAILED
}

add_row() {
	table=$(printf '%s\n%-22s %9s %11s  %s' "$table" "$@")
}

clock_file=$(mktemp)
trap 'rm -f "$clock_file"' EXIT
# timeout gives each part a process group of its own, which the terminal's signals do not reach.
group=
trap 'kill $group 2>/dev/null; wait; echo "$table"; exit 130' HUP INT TERM

table=
verdict=passed
add_row part elapsed processor result
read_clocks
began=$now
for argument; do
	before=$now
	used_before=$used
	run_part $argument
	read_clocks
	add_row "$part" "$((now - before)) s" "$((used - used_before)) s" "$result"
done
add_row all "$((now - began)) s" "$used s" $verdict
echo "$table"
[ $verdict = passed ]
