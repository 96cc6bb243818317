# Assertions for the scripts that test whole installations. Those scripts source this file.

# within COMMAND... repeats a command until it succeeds, for half a minute.
within() {
	for _ in {1..60}; do
		if "$@" 2>/dev/null; then return; fi
		sleep 0.5
	done
	echo "no success within half a minute: $*"
	return 1
}

# says TEXT COMMAND... fails unless a command succeeds and prints a text.
says() {
	local out status=0
	out=$("${@:2}" 2>&1) || status=$?
	if [[ $status != 0 || $out != *"$1"* ]]; then
		printf '%s: got status %d, want status 0 and %q in\n%s\n' "${*:2}" "$status" "$1" "$out" >&2
		return 1
	fi
}

# is VALUE COMMAND... fails unless a command prints exactly this value.
is() {
	local out
	out=$("${@:2}")
	[ "$out" = "$1" ] || { echo "${*:2}: got \"$out\", want \"$1\"" >&2; return 1; }
}
