package ci

import (
	"fmt"
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

// fakeScanner reports the statements in the file found, in govulncheck's format OpenVEX.
const fakeScanner = `#!/bin/sh
case "$*" in *openvex*) echo "{\"statements\": [$(cat found)]}" ;; *binary*) [ ! -e linked ] ;; esac
`

func TestVulnFailsOnlyForWhatIsNotExplained(t *testing.T) {
	testsize.LeaveToCI(t)
	c := newCheckout(t, fakeSteps, "jq")
	c.write("SECURITY.md", read(t, root+"/SECURITY.md"))
	c.write("bin/govulncheck", fakeScanner)
	c.write("bin/go", "#!/bin/sh\n")
	const vuln = "PATH=$PWD/bin:$PATH .ci/vuln"
	statement := func(alias, status string) string {
		return fmt.Sprintf(`{"vulnerability": {"name": "GO-1", "aliases": [%q], "description": "bad"}, "status": %q}`, alias, status)
	}
	explained := statement("CVE-2026-14362", "affected")
	for found, status := range map[string]int{
		"":                                     0,
		explained:                              0,
		statement("CVE-1", "not_affected"):     0,
		statement("CVE-2026-1436", "affected"): 1,
		explained + "," + statement("CVE-1", "affected"): 1,
	} {
		c.write("found", found)
		c.expect(vuln, []string{`dmutex-failover:linux$`, `explain in SECURITY.md .* GO-1: bad`}[status], status)
	}
	c.write("found", "no JSON")
	c.expect(vuln+" || exit 1", `jq: .*error`, 1)
	c.write("found", explained)
	c.expect("touch linked; "+vuln, `dmutex:linux`, 1)
}
