//go:build kubernetes

package kubernetes

import (
	"flag"
	"slices"
	"strings"
	"testing"
	"time"
)

var (
	cycles     = flag.Int("cycles", 10, "how often TestScaling grows and shrinks the cluster")
	partitions = flag.Int("partitions", 40, "how often TestManager partitions the leader")
)

// startBusy starts three nodes with the chart and the workload.
func startBusy(t *testing.T) *cluster {
	t.Helper()
	c := startCluster(t, clusterOptions{nodes: 3})
	c.install("")
	c.startWorkload()
	return c
}

// Each candidate takes a lock of its own here, so all of them lead.
func TestCheckerDetectsTwoLeaders(t *testing.T) {
	c := startCluster(t, clusterOptions{nodes: 1})
	c.install("")
	c.deploy("candidate", "sh", "-c", `exec /opt/dmutex/dmutex lock "$HOSTNAME" -- sh -c "$0"`, leaderScript)
	c.await("three pairs of leaders", func() (any, bool) {
		terms := c.terms("candidate")
		return terms, len(overlaps(terms)) == 3
	})
}

// deleteMembers deletes pods of the StatefulSet, and waits until those pods are gone. It passes
// flags to kubectl delete. It compares UIDs, because kubectl 1.34 can wait forever if a new pod
// takes the name of a deleted pod (https://github.com/kubernetes/kubernetes/issues/135562).
func (c *cluster) deleteMembers(flags string, pods ...string) {
	c.Helper()
	objects := "pods " + strings.Join(pods, " ")
	deleted := c.field(objects, ".metadata.uid")
	c.sh("kubectl delete --wait=false %s %s", flags, objects)
	c.await("the deleted pods are gone", func() (any, bool) {
		uids := c.field("pods", ".metadata.uid")
		return uids, !slices.ContainsFunc(uids, func(uid string) bool { return slices.Contains(deleted, uid) })
	})
}

func TestDeletedPod(t *testing.T) {
	c := startBusy(t)
	c.deleteMembers("", "dmutex-0")
	c.awaitVoters(3)
	c.deleteMembers("--force --grace-period=0", "dmutex-1")
	c.awaitVoters(3)
	c.expectUndisturbed()
	c.sh("kubectl delete pod %s", c.leader("candidate", "").pod)
	c.expectTerms("candidate", 2)
}

// The rollout begins while another member restarts, which Kubernetes does not wait for.
func TestRollingRestart(t *testing.T) {
	c := startBusy(t)
	before, began := c.processes(), time.Now()
	c.deleteMembers("", "dmutex-0")
	c.sh("kubectl rollout restart statefulset/dmutex && kubectl rollout status statefulset/dmutex --timeout=%v", patience)
	c.Logf("the rollout took %.0f s", time.Since(began).Seconds())
	c.awaitVoters(3)
	if after := c.processes(); slices.ContainsFunc(after, func(id string) bool { return slices.Contains(before, id) }) {
		t.Errorf("the rollout left a pod running: %q, then %q", before, after)
	}
	c.expectUndisturbed()
}

// The leader's name server caches for longer than dnsCacheSeconds, so a new pod is ready before the
// leader's sidecar can reach it.
func TestRollingRestartWithStaleDNS(t *testing.T) {
	for name, restart := range map[string]func(*cluster){
		"rollout": func(c *cluster) {
			c.sh("kubectl rollout restart statefulset/dmutex && kubectl rollout status statefulset/dmutex --timeout=%v", patience)
		},
		"drain": func(c *cluster) {
			for _, pod := range []string{"dmutex-0", "dmutex-1"} {
				uid := c.field("pod "+pod, ".metadata.uid")[0]
				c.eventually("%s", evict(pod))
				c.eventually("! kubectl get pods -o yaml | grep %s", uid)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := startCluster(t, clusterOptions{nodes: 1})
			c.install("")
			const dns = "      dnsPolicy: None\n      dnsConfig: {nameservers: [10.99.0.2], searches: [cluster.local], options: [{name: ndots, value: '5'}]}\n"
			c.apply("candidate", c.example("candidate", candidate()...)+dns)
			c.leader("candidate", "")
			began := time.Now()
			restart(c)
			c.awaitVoters(3)
			c.Logf("the %s took %.0f s", name, time.Since(began).Seconds())
			c.expectTerms("candidate", 1)
		})
	}
}

// The test does nothing to shorten the delays of kubelet and of the DNS cache.
func TestScaling(t *testing.T) {
	c := startBusy(t)
	before := c.processes()
	for cycle := range *cycles {
		began := time.Now()
		c.upgrade("replicas=5")
		c.awaitVoters(5)
		grown := time.Now()
		c.upgrade("replicas=3")
		c.awaitVoters(3)
		c.Logf("cycle %d: five voters after %.0f s, and three after %.0f s more", cycle+1, grown.Sub(began).Seconds(), time.Since(grown).Seconds())
	}
	if after := c.processes(); !slices.Equal(before, after) {
		t.Errorf("scaling restarted a pod: %q, then %q", before, after)
	}
	c.expectUndisturbed()
}

// Stopping two of three voters at once would stop all locks. The first attempt is cut short.
func TestScaleDownToOne(t *testing.T) {
	c := startBusy(t)
	c.refuses("helm upgrade dmutex $CHART --set replicas=1 --timeout 1s", "pre-upgrade")
	c.sh("helm upgrade dmutex $CHART --set replicas=1")
	c.sh("kubectl wait --for=delete pod/dmutex-1 pod/dmutex-2 --timeout=%v", patience)
	c.awaitVoters(1)
	notes := c.sh("helm upgrade dmutex $CHART --set replicas=3,voters=2")
	annotate, _, _ := strings.Cut(notes[strings.Index(notes, "kubectl annotate"):], "\n")
	began := time.Now()
	c.sh("%s", annotate)
	c.await("the new peers", func() (any, bool) { s := c.status("dmutex-0"); return s.Peers, len(s.Peers) == 2 })
	c.Logf("after the annotation, the pod reloaded its peers within %.0f s", time.Since(began).Seconds())
	c.awaitVoters(2)
	c.upgrade("voters=0")
	c.awaitVoters(3)
	c.expectUndisturbed()
}

// loseVolumes replaces the volumes of pods with empty ones.
func (c *cluster) loseVolumes(pods ...string) {
	c.Helper()
	c.sh("kubectl delete --wait=false pvc state-%s", strings.Join(pods, " state-"))
	c.deleteMembers("--grace-period=1", pods...) // The pods must not wait for each other.
}

func TestLostVolume(t *testing.T) {
	c := startBusy(t)
	c.sh("kubectl exec dmutex-0 -- dmutex value kept --set precious")
	before := c.status("dmutex-0").Membership
	for _, pod := range []string{"dmutex-0", "dmutex-1", "dmutex-2"} {
		c.loseVolumes(pod)
		c.awaitVoters(3)
	}
	// Each replacement removes a voter and adds one.
	if after := c.status("dmutex-0").Membership; after.Cluster != before.Cluster || after.Configuration != before.Configuration+6 {
		t.Errorf("the membership went from %+v to %+v, want the same cluster and six changes", before, after)
	}
	c.sh("kubectl exec dmutex-0 -- dmutex value kept | grep precious")
	c.expectUndisturbed()
}

func TestLossOfAllVolumesFoundsNoSecondCluster(t *testing.T) {
	c := startCluster(t, clusterOptions{nodes: 1})
	date := time.Now().Add(2 * time.Minute)
	c.install("--set initBefore=" + date.UTC().Format(time.RFC3339))
	time.Sleep(time.Until(date))
	c.loseVolumes("dmutex-0", "dmutex-1", "dmutex-2")
	for _, script := range []string{
		"helm upgrade dmutex $CHART --reuse-values",
		"helm upgrade dmutex $CHART --install --reset-values",
		"kubectl delete configmap dmutex && helm upgrade dmutex $CHART --install --reset-values", // It has the date.
	} {
		c.sh("%s", script)
		if jobs := c.sh("kubectl get jobs -o name"); jobs != "" {
			t.Errorf("after %s, there is %s", script, jobs)
		}
	}
	c.sh("helm rollback dmutex 1") // This revision has the Job that founded the cluster.
	c.expectNoCluster()
	c.sh("kubectl exec dmutex-0 -- dmutex init")
	c.awaitVoters(3)
}

// Each partition lasts until Kubernetes considers the node dead.
func TestPartitionedNode(t *testing.T) {
	c := startBusy(t)
	first := c.leader("candidate", "")
	other := "n1"
	if first.node == other {
		other = "n2"
	}
	for i, node := range []string{other, first.node} {
		c.sh(".ci/cluster partition %s", node)
		began := time.Now()
		if leader := c.leader("candidate", node); i > 0 {
			c.Logf("the next leader began %.1f s after the partition", leader.first.Sub(began).Seconds())
		}
		c.sh("kubectl wait --for=condition=Ready=Unknown node/%s --timeout=%v", node, patience)
		c.expectProbes(other, node)
		c.sh(".ci/cluster heal %[1]s && kubectl wait --for=condition=Ready node/%[1]s --timeout=%v", node, patience)
		c.awaitVoters(3)
		c.expectTerms("candidate", 1+i)
	}
}

func TestFrozenAPIServer(t *testing.T) {
	c := startBusy(t)
	c.sh(".ci/cluster freeze")
	c.refuses("timeout 60 kubectl get nodes --request-timeout=5s", "")
	time.Sleep(time.Minute)
	c.expectUndisturbed()
	c.sh(".ci/cluster thaw")
	c.awaitVoters(3)
	time.Sleep(time.Minute) // Kubernetes may react late to the heartbeats that it has missed.
	c.expectUndisturbed()
}

// The managers have no sidecar. They use the members' API, with TLS and a token for only their
// lock.
func TestManager(t *testing.T) {
	c := startCluster(t, clusterOptions{nodes: 3})
	c.sh("CGO_ENABLED=0 go build -C dmutex/contrib/resourcelock/example -o %[1]s/manager . && .ci/cluster pack manager:test %[1]s/manager", t.TempDir())
	c.install("--set api.tokens.operator.role=lock,api.tokens.operator.prefix=operator")
	c.sh("kubectl apply -f cmd/tests/kubernetes/testdata/manager.yaml")
	var failovers []time.Duration
	for range *partitions {
		c.sh("kubectl rollout status deployment/manager --timeout=%v", patience)
		old := c.leader("manager", "")
		c.sh(".ci/cluster partition %s", old.node)
		began := time.Now()
		failovers = append(failovers, c.leader("manager", old.node).first.Sub(began).Round(100*time.Millisecond))
		c.sh(".ci/cluster heal %s", old.node)
		c.awaitVoters(3)
		c.sh("kubectl delete pod %s", old.pod) // Each restart of its container would be slower than the last.
	}
	c.expectTerms("manager", 1+*partitions)
	c.Logf("%d failovers took %v to %v", len(failovers), slices.Min(failovers), slices.Max(failovers))
}
