# shellcheck shell=bash
# The verdicts of ".ci/long --record FILE". Each line of that file has these fields:
#
#   RESULT STEP COMMIT SEED TIME SECONDS LENGTH CODE
#
# LENGTH is the value of --for, or "-". CODE is a hash of the files on which the step depends.

# check_record FILE fails unless the file is a record that can be written, or can be created.
check_record() {
	local line
	touch "$1" && [ -f "$1" ] && [ -w "$1" ] || return
	line=$(grep -nvEm1 '^((PASS|FAIL)([[:blank:]]+[^[:space:]]+){7}|#.*)?[[:space:]]*$' "$1") || return 0
	echo "line ${line%%:*} of $1 is no verdict" >&2
	return 1
}

# code_hash RECORD EXCLUDED... prints a hash of all files in the work tree that git does not ignore,
# except the record and the files that match a pattern. Uncommitted changes therefore count.
code_hash() (
	local record=$1 excluded=("${@:2}")
	[[ $record != "$(pwd -P)"/* ]] || excluded+=("${record#"$(pwd -P)"/}")
	GIT_INDEX_FILE=$(mktemp -u)
	export GIT_INDEX_FILE
	trap 'rm -f "$GIT_INDEX_FILE"' EXIT
	git read-tree HEAD && git add --all &&
		git ls-files --stage -- . "${excluded[@]/#/:!}" | git hash-object --stdin | cut -c1-16
)

# verdict RECORD STEP LENGTH CODE prints passed, failed, stale or missing, and the commit, the seed and
# the time of the line that decides. A failure outweighs any pass on the same code.
verdict() {
	awk -v step="$2" -v period="$3" -v code="$4" '
		{ sub(/\r$/, "") }
		$2 != step || $1 ~ /^#/ || state == "failed" { next }
		$8 == code "" && $1 == "FAIL" { state = "failed"; line = $0; next }
		$8 == code "" && $7 == period { state = "passed"; line = $0; next }
		state != "passed" { state = "stale"; line = $0 }
		END {
			split(line, field)
			print state ? state " " field[1] " at " field[3] ", seed " field[4] ", " field[5] : "missing"
		}' "$1"
}

# append_verdict RECORD FIELD... adds a line, and writes it to the disk.
append_verdict() {
	[ -z "$(tail -c1 "$1")" ] || echo >>"$1" # An editor may have dropped the last line break.
	echo "${*:2}" >>"$1"
	sync "$1"
}
