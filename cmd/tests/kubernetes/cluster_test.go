//go:build kubernetes

package kubernetes

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

const (
	root  = "../../.."
	chart = "cmd/dmutex/packaging/chart"
	// patience limits each wait. It is long, because kubelet and DNS take minutes on a busy machine.
	patience = 6 * time.Minute
	// scriptTimeout limits each script. A script can contain several waits, or download Kubernetes.
	scriptTimeout = 15 * time.Minute
)

// cluster is a Kubernetes cluster that lasts as long as its test.
type cluster struct {
	*testing.T
	name string // the name for .ci/cluster
	dir  string // the directory of .ci/cluster
	logs string // the directory with the logs of all containers, including deleted ones
}

// clusterOptions describes a [cluster].
type clusterOptions struct {
	nodes int // the number of Kubernetes nodes
}

func startCluster(t *testing.T, options clusterOptions) *cluster {
	t.Helper()
	if os.Getenv("CLUSTER") == "" {
		t.Skip("run these tests with .ci/kubernetes")
	}
	t.Parallel()
	name := os.Getenv("CLUSTER") + "-" + strings.ToLower(rand.Text()[:4])
	c := &cluster{T: t, name: name, dir: "/tmp/" + name}
	t.Cleanup(func() { c.sh(".ci/cluster down") })
	c.sh(".ci/cluster up %d && .ci/cluster load dist/dmutex-image.tar", options.nodes)
	c.sh("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")
	c.keepLogs()
	return c
}

// try runs a shell script in the root of the repository, and returns its output. It kills the
// script after scriptTimeout.
func (c *cluster) try(format string, args ...any) (string, error) {
	// The context of the test is not used, because it ends before the cleanup scripts run.
	ctx, cancel := context.WithTimeout(context.Background(), scriptTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", fmt.Sprintf(format, args...))
	cmd.WaitDelay = 10 * time.Second // A child of a killed script can keep the output open.
	cmd.Dir = root
	cmd.Env = append(os.Environ(), "PATH="+filepath.Join(c.dir, "bin")+":"+os.Getenv("PATH"), "CHART="+chart, "CLUSTER="+c.name)
	out, err := cmd.CombinedOutput()
	if ctx.Err() != nil {
		err = fmt.Errorf("the script did not end within %v", scriptTimeout)
	}
	return strings.TrimSpace(string(out)), err
}

// sh is like try, but the script must succeed.
func (c *cluster) sh(format string, args ...any) string {
	c.Helper()
	out, err := c.try(format, args...)
	if err != nil {
		c.Fatalf("%s: %v\n%s", fmt.Sprintf(format, args...), err, out)
	}
	return out
}

// refuses checks that a script fails with the given text, and returns its output.
func (c *cluster) refuses(script, text string) string {
	c.Helper()
	out, err := c.try("%s", script)
	if err == nil || !strings.Contains(out, text) {
		c.Errorf("%s: got %v, want a failure with %q:\n%s", script, err, text, out)
	}
	return out
}

// await polls a condition. The condition also returns what it has found, for the failure message.
func (c *cluster) await(what string, condition func() (found any, ok bool)) {
	c.Helper()
	for deadline := time.Now().Add(patience); ; time.Sleep(time.Second) {
		found, ok := condition()
		if ok {
			return
		}
		if time.Now().After(deadline) {
			pods, _ := c.try("kubectl get pods -o wide")
			c.Fatalf("%s: not after %v, but found: %+v\n%s", what, patience, found, pods)
		}
	}
}

// eventually repeats a script until it succeeds.
func (c *cluster) eventually(format string, args ...any) {
	c.Helper()
	c.await(fmt.Sprintf(format, args...), func() (any, bool) {
		out, err := c.try(format, args...)
		return out, err == nil
	})
}

// install installs the chart, and waits until its three pods are ready.
func (c *cluster) install(flags string) {
	c.Helper()
	began := time.Now()
	c.sh("helm install dmutex $CHART %s", flags)
	c.awaitVoters(3)
	c.Logf("the installation took %.0f s", time.Since(began).Seconds())
}

func (c *cluster) upgrade(values string) {
	c.Helper()
	c.sh("helm upgrade dmutex $CHART --reuse-values --set %s", values)
}

// status returns the view of one member.
func (c *cluster) status(pod string) (s status.Cluster) {
	out, _ := c.try("kubectl exec %s -- dmutex status --json 2>/dev/null", pod) // The status is 69 without a quorum.
	_ = json.Unmarshal([]byte(out), &s)                                         // A pod that does not run has the zero status.
	return s
}

// awaitVoters waits until exactly the first n pods are voters, reach each other, and are ready.
func (c *cluster) awaitVoters(n int) {
	c.Helper()
	var pods []string
	for i := range n {
		pods = append(pods, fmt.Sprint("dmutex-", i))
	}
	for _, pod := range pods {
		c.await(fmt.Sprintf("%s sees %d voters", pod, n), func() (any, bool) {
			s := c.status(pod)
			down := slices.ContainsFunc(s.Members, func(m status.Member) bool { return m.State != status.StateUp })
			return s.Node, s.Ready && !down && slices.Equal(s.Membership.Voters, pods)
		})
	}
	c.sh("kubectl wait --for=condition=Ready --timeout=%v pod %s", patience, strings.Join(pods, " "))
}

// field returns a JSONPath expression for each of the objects that kubectl get finds.
func (c *cluster) field(objects, path string) []string {
	c.Helper()
	return strings.Fields(c.sh("kubectl get %s --no-headers -o custom-columns=F:%s", objects, path))
}

// processes identifies the processes of the first three members.
func (c *cluster) processes() []string {
	c.Helper()
	return c.field("pods dmutex-0 dmutex-1 dmutex-2", ".status.containerStatuses[0].containerID")
}

// evict returns a script that evicts a pod, as a drain does.
func evict(pod string) string {
	return fmt.Sprintf(`echo '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "%s"}}' |
		kubectl create --raw /api/v1/namespaces/default/pods/%[1]s/eviction -f -`, pod)
}

// expectNoCluster checks that a repeated init Job refuses to found a cluster, and that none exists.
func (c *cluster) expectNoCluster() {
	c.Helper()
	c.await("the Job gives up", func() (any, bool) {
		return c.outputs("dmutex-init-*", "init"), c.grep("dmutex-init-*", "init", "the members have no cluster") != nil
	})
	for _, pod := range []string{"dmutex-0", "dmutex-1", "dmutex-2"} {
		if s := c.status(pod); s.Name == "" || s.Membership.Configuration != 0 {
			c.Fatalf("want %s to run without a cluster, got %+v", pod, s.Node)
		}
	}
}
