package cli

import (
	"strings"
	"testing"
)

// Each habit of flock(1) and "consul lock" that does not work here gets an error that says what to
// type. TestReadersAndWritersBehaveAsWithFlock covers the habits that work.
func TestHabitsOfOtherToolsSayWhatToType(t *testing.T) {
	t.Setenv("DMUTEX_API", "127.0.0.1:1") // Nothing listens there, so valid arguments would fail with 69.
	const dash = `"dmutex lock NAME -- CMD"`
	for habit, wants := range map[string][]string{
		"/var/lock/a true":                     {dash},
		"-s a true":                            {dash},
		"a ls -l":                              {dash},
		"a df -h":                              {dash},
		"./a.lock -- true":                     {"not a file", "absolute path"},
		"../a.lock -- true":                    {"not a file"},
		"a -once daily -- true":                {"write --once"},
		"a --once -- echo b":                   {"needs a period"},
		"a --once daily Europe/Berlin -- true": {"--once 'daily Europe/Berlin'"},
		"a --health-timeout 1s -- true":        {"--health-interval"},
		"a --health-start-interval=1s -- true": {"--health-interval"},
		"-V":                                   {"dmutex version"},
		"--try 1s a -- true":                   {"write --wait 1s"},
		"--try=1s a -- true":                   {"write --wait 1s"},
		"--n=3 a -- true":                      {"--limit N"},
		"--child-exit-code a -- true":          {"omit it"},
		"-datacenter=dc1 a -- true":            {"omit it"},
		"-ca-file=ca.crt a -- true":            {"--api-ca-file"},
		"-n a true":                            {"--try", dash},
		"-xn a -- true":                        {"--try"},
		"--nonblock a -- true":                 {"--try"},
		"--nb a -- true":                       {"--try", "--busy-status 1"},
		"-w 10 a -- true":                      {"--wait 10s"},
		"-sw10 a -- true":                      {"--wait 10s"},
		"--timeout=10 a -- true":               {"--wait 10s"},
		"--wait 0.5 a -- true":                 {"--wait 0.5s"},
		"-E 9 a -- true":                       {"--busy-status"},
		"--conflict-exit-code 9 a -- true":     {"--busy-status"},
		"-e a -- true":                         {"write -x"},
		"a -c true":                            {"-- sh -c"},
		"a --command true":                     {"-- sh -c"},
		"-u a":                                 {"dmutex unlock NAME"},
		"-o a -- true":                         {"--leave-background"},
		"-F a -- true":                         {"omit it"},
		"--verbose a -- true":                  {"omit it"},
		"9":                                    {"file descriptor 9", dash},
		"-x 200":                               {"file descriptor 200", dash},
		"-n 3 service/web true":                {"--limit N", dash},
		"-n=3 service/web -- true":             {"--limit N"},
		"-timeout=1s a -- true":                {"--wait 10s"},
		"-try 1s a -- true":                    {"--wait 10s"},
		"-name web a -- true":                  {"--label"},
		"-shell=false a -- true":               {"-- sh -c"},
		"-child-exit-code a -- true":           {"omit it"},
		"-pass-stdin a -- true":                {"omit it"},
		"-monitor-retry 3 a -- true":           {"omit it"},
		"-verbose a -- true":                   {"omit it"},
		"-http-addr=127.0.0.1:1 a -- true":     {"--api HOST:PORT"},
		"-token-file=token a -- true":          {"--api-token-file"},
		"deploy go run -- reboot":              {`"go" looks like a command`},
		"deploy A=1 ssh host -- reboot":        {`"A=1" looks like a command`},
		"deploy ./missing.sh -- reboot":        {`"./missing.sh" looks like a command`},
		"db -limit 3 -- true":                  {"write --limit"},
		"a --limit 0 -- true":                  {"1 to 256"},
		"a --limit 257 -- true":                {"1 to 256"},
		"a --limit 2 -s -- true":               {"exclude each other"},
		"a b --limit 2 -- true":                {"nest the commands"},
		"a b a -- true":                        {"named twice"},
		"a --once ever -s -- true":             {"one exclusive lock"},
		"a --once ever --limit 1 -- true":      {"one exclusive lock"},
		"a b --once ever -- true":              {"one exclusive lock"},
		"a -s --require-token -- true":         {"no fencing token"},
		strings.Repeat("a ", 65) + "-- true":   {"at most 64"},
	} {
		status, _, stderr := run(t, strings.Fields("lock "+habit)...)
		for _, want := range wants {
			if status != exitUsage || !strings.Contains(stderr, want) {
				t.Errorf("dmutex lock %s: status %d, %q; want status %d and %q", habit, status, stderr, exitUsage, want)
			}
		}
	}
}
