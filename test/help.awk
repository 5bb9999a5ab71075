# Prints the targets of the makefiles that have a comment after "##", by group.
# The variables everyday, check, soak and benchmarks list the targets of these groups.

function assign(targets, g,    names, i, n) {
	n = split(targets, names, " ")
	for (i = 1; i <= n; i++) group[names[i]] = g
}

BEGIN {
	FS = ":.*## "
	groups = split("Every day|Parts of make check|Suites of make soak|Benchmarks and measurements|Other targets", title, "|")
	assign(everyday, 1)
	assign(check, 2)
	assign(soak, 3)
	assign(benchmarks, 4)
}

/^[a-z-]+:.*## / {
	g = ($1 in group) ? group[$1] : ($1 ~ /^bench/ ? 4 : 5)
	text[g] = text[g] sprintf("  %-16s %s\n", $1, $2)
}

END {
	for (g = 1; g <= groups; g++) printf "%s%s:\n%s", (g > 1 ? "\n" : ""), title[g], text[g]
}
