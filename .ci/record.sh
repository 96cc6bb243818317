# shellcheck shell=bash
# The verdicts of ".ci/long --record FILE". Each line of that file has these fields:
#
#   RESULT STEP COMMIT SEED TIME SECONDS LENGTH CODE
#
# LENGTH is the value of --for, or "-". CODE is a hash of the files on which the step depends.

# check_record FILE fails if the file exists and is no record. A line that is cut short is harmless.
check_record() {
	local line
	[ -e "$1" ] || return 0
	[ -f "$1" ] && [ -r "$1" ] || return
	line=$(read_record "$1" | grep -nvEm1 '^(PASS|FAIL|#|$)') || return 0
	echo "line ${line%%:*} of $1 is no verdict" >&2
	return 1
}

# read_record FILE prints a record without what an editor may have added to it.
read_record() { [ ! -e "$1" ] || LC_ALL=C sed '1s/^\xEF\xBB\xBF//; s/[[:space:]]*$//' "$1"; }

# code_hash RECORD PATHSPEC... prints a hash of the names, modes and contents of the files that git
# does not ignore, whether or not they are committed. It omits the record, and what PATHSPEC excludes.
code_hash() {
	local top pathspecs=(. "${@:2}")
	top=$(pwd -P)
	[[ $1 != "$top"/* ]] || pathspecs+=(":(exclude,literal)${1#"$top"/}")
	git ls-files -z --cached --others --exclude-standard -- "${pathspecs[@]}" | LC_ALL=C sort -zu |
		tar --create --no-recursion --null --files-from - --ignore-failed-read --warning=no-failed-read \
			--format=gnu --hard-dereference --mtime=@0 --owner=0 --group=0 --numeric-owner --mode=go= |
		sha256sum | cut -c1-16
}

# verdict RECORD STEP LENGTH CODE prints passed, failed, stale or missing, and the commit, the seed and
# the time of the line that decides. A failure outweighs any pass on the same code, and gets a second line.
verdict() {
	read_record "$1" | awk -v step="$2" -v period="$3" -v code="$4" '
		$2 != step || $1 ~ /^#/ || state == "failed" { next }
		$8 == code "" && $1 == "FAIL" { state = "failed"; line = $0; next }
		$8 == code "" && $7 == period { state = "passed"; line = $0; next }
		state != "passed" { state = "stale"; line = $0 }
		END {
			split(line, field)
			print state ? state " " field[1] " at " field[3] ", seed " field[4] ", " field[5] : "missing"
			if (state == "failed") print "replay: TEST_SEED=" field[4] " .ci/long " (field[7] == "-" ? "" : "--for " field[7] " ") step
		}'
}

# append_verdict RECORD FIELD... adds a line, and writes it to the disk.
append_verdict() {
	[ -z "$(tail -c1 "$1")" ] || echo >>"$1" # An editor may have dropped the last line break.
	echo "${*:2}" >>"$1"
	sync "$1"
}
