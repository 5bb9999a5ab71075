# Sourced by format.sh and lint.sh, in the repository's root. It installs their programs into $TOOLS.
tools=${TOOLS:-$PWD/bin/tools}
ruff=0.16.9

# list_files prints the files that git knows, or would add, and that match its arguments.
list_files() {
	git ls-files --cached --others --exclude-standard -- "$@" | while read -r file; do
		[ ! -f "$file" ] || echo "$file"
	done
}

# install_npm sets dir to a folder with a package of npm, given its name and version. It fails without Node.js.
install_npm() {
	command -v npm >/dev/null || return 1
	dir=$tools/$1-$2
	[ -d "$dir/node_modules" ] || npm install --prefix "$dir" --no-fund --no-audit --loglevel=error "$1@$2" >/dev/null || exit
}

# install_ruff sets dir to a folder with bin/ruff. It fails without a way to install it.
install_ruff() {
	dir=$tools/ruff-$ruff
	if [ -x "$dir/bin/ruff" ]; then
		:
	elif command -v micromamba >/dev/null; then
		micromamba create -q -y -p "$dir" -c conda-forge --no-deps "ruff=$ruff" >/dev/null || exit
	else
		python3 -m venv "$dir" 2>/dev/null || return 1
		"$dir/bin/python" -m pip install -q "ruff==$ruff" || exit
	fi
}
