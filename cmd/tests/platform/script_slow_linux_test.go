//go:build slow

package platform

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// scriptFrame surrounds the functions of a script for bash. Without an argument the script runs
// main, after a line on its standard input. With an argument it runs the function of that name.
//
// A worker appends its process group, its session and its name to the log 20 times a second, for at most a
// minute. The next holder fills the FIFO, which makes all workers write at once.
const scriptFrame = `ulimit -c 0
exec 9<>fifo
stops='TERM INT HUP QUIT ABRT'
nap() { read -rt "$1" -u 9; }
write() { read -ra stat </proc/$BASHPID/stat; echo "write ${stat[4]} ${stat[5]} $1" >>log; }
work() { left=${2:-1200}; while ((left-- > 0)); do write "$1"; nap 0.05; done; }
hop() { write "$1"; nap 0.004; if (($2 > 0)); then hop "$1" $(($2 - 1)) & else work "$1"; fi; }
%s
[ $# = 1 ] || { echo "$$ $PPID $DMUTEX_LOCKS" >started; read -r; }
"${1:-main}"
`

// These are the parts of a random script. NAME stands for the name of a function. A repeated part
// is drawn more often.
var (
	workers = []string{
		`work NAME`,
		`work NAME`,
		`work NAME 6`,
		`trap '' $stops; work NAME`,
		`trap '' $stops; work NAME`,
		`trap '' $stops; work NAME`,
		`trap 'left=8' $stops; work NAME`,
		`trap 'left=8' $stops; work NAME`,
		`trap 'left=30' $stops; work NAME`,
		`trap 'trap "" $stops; work NAME & exit' $stops; work NAME`,
		`trap '' $stops; for _ in {1..12}; do work NAME & nap 0.1; done`,
		// Each of these processes forks its successor and exits. In the second form, each
		// successor also has a new process group.
		`trap '' $stops; hop NAME 400`,
		`trap '' $stops; set -m; hop NAME 400`,
	}
	launchers = []string{
		`NAME &`,
		`bash "$0" NAME &`,
		`(NAME &) &`,
		`setsid bash "$0" NAME &`,
		`setsid --fork bash "$0" NAME &`,
		`timeout 60 bash "$0" NAME &`,
		`set -m; NAME & set +m;`,
		`: > >(NAME);`,
		`"$PROGRAM" lock NAME --stop-timeout 400ms -- bash "$0" NAME &`,
	}
	traps = []string{
		`trap - $stops`,
		`trap - $stops`,
		`trap 'exit 0' $stops`,
		`trap 'exit 1' $stops`,
		`trap 'work cleanup 6; exit 1' $stops`,
		`trap 'trap "" $stops; kill 0; exit 1' $stops`,
		`trap 'trap "" $stops; setsid bash "$0" late & exit 1' $stops`,
		`trap 'write trap' $stops`,
		`trap '' $stops`,
	}
	// The script waits in one of these ways until its standard input is closed.
	foregrounds = []string{
		`cat`,
		`cat <&0 & wait $!`,
		`while read -rt 0.05; (($? > 128)); do write main; done`,
	}
)

// script is a list of shell functions.
type script []string

// define adds a function, and returns its name. It replaces NAME in the body with that name.
func (s *script) define(body string) string {
	name := fmt.Sprint("f", len(*s))
	*s = append(*s, fmt.Sprintf("%s() { %s; }", name, strings.ReplaceAll(body, "NAME", name)))
	return name
}

// drawScript returns the functions of a script with up to four workers. Each worker is below up to
// three launchers, whose processes either wait for it or exit.
func drawScript(rng *rand.Rand) string {
	s := script{"late() { work late; }"}
	launch := func(name string) string { return strings.ReplaceAll(pick(rng, launchers...), "NAME", name) }
	var main []string
	for range 1 + rng.IntN(4) {
		name := s.define(pick(rng, workers...))
		for range pick(rng, 0, 0, 1, 2) {
			name = s.define(launch(name) + pick(rng, " wait", " :"))
		}
		main = append(main, launch(name))
	}
	main = append(main, pick(rng, traps...), pick(rng, foregrounds...))
	return fmt.Sprintf("%s\nmain() {\n  %s\n}", strings.Join(s, "\n"), strings.Join(main, "\n  "))
}

func pick[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }
