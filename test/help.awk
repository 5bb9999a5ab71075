# Prints the targets of the makefiles that have a comment after "##".
# With the variable "only", it prints the targets in that list, in its order. Otherwise it prints those that are not in
# "except", by group: the variables check, soak, extended and benchmarks list the targets of their groups.

function assign(targets, g,    names, i, n) {
	n = split(targets, names, " ")
	for (i = 1; i <= n; i++) group[names[i]] = g
}

BEGIN {
	FS = ":.*## "
	groups = split("Parts of make check|Parts of make soak|Parts of make extended|Benchmarks and measurements|Other targets", title, "|")
	assign(check, 1)
	assign(soak, 2)
	assign(extended, 3)
	assign(benchmarks, 4)
	assign(except, 0)
}

/^[a-z-]+:.*## / {
	line[$1] = sprintf("  %-20s %s\n", $1, $2)
	if ($1 in group) g = group[$1]
	else if ($1 ~ /^bench/) g = 4
	else g = 5
	text[g] = text[g] line[$1]
}

END {
	n = split(only, names, " ")
	for (i = 1; i <= n; i++) printf "%s", line[names[i]]
	if (n == 0) for (g = 1; g <= groups; g++) printf "%s%s:\n%s", (g > 1 ? "\n" : ""), title[g], text[g]
}
