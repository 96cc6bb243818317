//go:build kubernetes

package kubernetes

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// follow runs the fenced blocks of the two guides to Kubernetes that have the given info string,
// and checks the comments about their output.
func (c *cluster) follow(info string) {
	c.Helper()
	var guide []byte
	for _, page := range []string{"KUBERNETES.md", "KUBERNETES-OPERATING.md"} {
		text, err := os.ReadFile(filepath.Join(root, "docs", page))
		if err != nil {
			c.Fatal(err)
		}
		guide = append(guide, text...)
	}
	blocks := regexp.MustCompile("(?s)```"+info+"\n(.*?)```").FindAllStringSubmatch(string(guide), -1)
	if len(blocks) == 0 {
		c.Fatalf("the guide has no block %q", info)
	}
	for _, block := range blocks {
		out := c.sh("%s", block[1])
		for _, prints := range regexp.MustCompile(`# prints( once)?: (.*)`).FindAllStringSubmatch(block[1], -1) {
			if n := strings.Count(out, prints[2]); n == 0 || n > 1 && prints[1] != "" {
				c.Errorf("%s\nprinted %q %d times:\n%s", block[1], prints[2], n, out)
			}
		}
	}
}

// The guide applies the chart's examples as they are, and starts the CronJob twice.
func TestGuideOnOneNode(t *testing.T) {
	c := startCluster(t, 1)
	c.follow("sh kubernetes")
	c.eventually(`test -z "$(kubectl get all,configmap,secret,pdb,pvc -o name | grep dmutex)"`)
}

func TestGuideWithHelmTemplate(t *testing.T) {
	c := startCluster(t, 1)
	c.follow("sh kubernetes template")
	c.awaitVoters(3)
	c.sh("kubectl apply -f $CHART/examples/leader.yaml && kubectl rollout status deployment/leader --timeout=%v", patience)
	c.awaitNoBootstrap()
}

func TestGuideToRecovery(t *testing.T) {
	c := startCluster(t, 3)
	c.install("")
	c.sh("kubectl exec dmutex-0 -- dmutex value kept --set precious")
	c.eventually("grep -l precious %s/n?/volumes/*/values.log | wc -l | grep -x 3", c.dir) // A write waits only for two.
	c.loseVolumes("dmutex-1", "dmutex-2")
	c.follow("sh kubernetes recover")
	c.awaitVoters(3)
	c.sh("kubectl exec dmutex-1 -- dmutex value kept | grep precious")
}
