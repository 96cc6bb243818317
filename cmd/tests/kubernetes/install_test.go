//go:build kubernetes

package kubernetes

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/transport/lab/freeport"
)

func TestInstallOnThreeNodes(t *testing.T) {
	c := startCluster(t, clusterOptions{nodes: 3})
	c.install("--wait")
	c.startWorkload()
	nodes := c.field("pods -l app.kubernetes.io/name=dmutex", ".spec.nodeName")
	if slices.Sort(nodes); !slices.Equal(nodes, []string{"n1", "n2", "n3"}) {
		t.Errorf("the members run on %q, want one on each node", nodes)
	}
	c.expectNoExpiry()
	for _, line := range c.grep("*", "agent", "level=") {
		// While the DNS cache hides the other members, it is true that no lock can be acquired.
		if !strings.Contains(line, "level=info") && !strings.Contains(line, "has not joined a cluster yet") {
			t.Errorf("a healthy first start logs: %s", line)
		}
	}
	c.sh("%s", evict("dmutex-0"))
	c.eventually("kubectl get pod dmutex-0 | grep '0/1 *Running'")
	c.refuses(evict("dmutex-1"), "disruption budget")
	c.awaitVoters(3)
	c.expectUndisturbed()
}

// expectNoExpiry checks that no credential expires within 99 years.
func (c *cluster) expectNoExpiry() {
	c.Helper()
	if expiry := c.status("dmutex-0").CertificateExpiry; !expiry.IsZero() {
		c.Errorf("the credentials of a member expire at %v", expiry)
	}
	c.sh(`kubectl get secret dmutex-api -o jsonpath='{.data.tls\.crt}' | base64 -d | openssl x509 -checkend %d`, 99*365*24*60*60)
}

// The first installation names an image that does not exist, and too many members. It also has no
// TLS for the API.
func TestUpgradeCompletesAFailedInstallation(t *testing.T) {
	c := startCluster(t, clusterOptions{nodes: 1})
	c.refuses("helm install dmutex $CHART --set image.tag=missing,replicas=5,api.tls=false --wait --timeout 10s", "INSTALLATION FAILED")
	c.upgrade("image.tag=dev,replicas=3")
	c.sh("kubectl delete --wait=false pods -l app.kubernetes.io/instance=dmutex")
	c.awaitVoters(3)
}

// Helm gives up early, but the members still found the cluster. It outlasts a restart of all pods
// and a new installation, in which the pods must not block each other.
func TestInterruptedAndRepeatedInstallation(t *testing.T) {
	c := startCluster(t, clusterOptions{nodes: 1})
	c.refuses("helm install dmutex $CHART --wait --timeout 1s", "INSTALLATION FAILED")
	c.eventually("kubectl get pod dmutex-0 | grep '0/1 *Running'")
	// The members may vote before they are ready, so a scale-down must already wait for them.
	c.sh("helm upgrade dmutex $CHART --set replicas=1 --dry-run=server | grep -e --wait-for=dmutex-0")
	c.awaitVoters(3)
	c.sh("kubectl exec dmutex-0 -- dmutex value kept --set precious")
	began := time.Now()
	c.deleteMembers("", "dmutex-0", "dmutex-1", "dmutex-2")
	c.awaitVoters(3)
	c.Logf("the restart of all pods took %.0f s", time.Since(began).Seconds())
	began = time.Now()
	c.sh("helm uninstall dmutex && kubectl wait --for=delete pod/dmutex-{0,1,2} --timeout=90s")
	c.Logf("the pods were gone after %.0f s", time.Since(began).Seconds())
	c.install("--wait")
	c.sh("kubectl exec dmutex-1 -- dmutex value kept | grep precious")
}

// The pods of this test never start, because only the objects matter.
func TestUpgradeKeepsTheCredentials(t *testing.T) {
	c := startCluster(t, clusterOptions{nodes: 1})
	const objects = "kubectl get secret/dmutex-members secret/dmutex-client secret/dmutex-api configmap/dmutex " +
		"-o jsonpath='{..data} {..annotations}'"
	c.sh("helm install dmutex $CHART --set image.tag=missing")
	before := c.sh(objects)
	c.sh("kubectl delete secret dmutex-client && helm upgrade dmutex $CHART --reuse-values")
	if c.sh(objects) != before {
		t.Error("an upgrade has changed a credential, or the date of the first start")
	}
	for _, secret := range []string{"dmutex-api", "dmutex-members"} {
		c.sh("kubectl delete secret %s", secret)
		c.refuses("helm upgrade dmutex $CHART --reuse-values", "the Secret "+secret+" is missing")
		c.sh("helm rollback dmutex")
	}
	if c.sh(objects) != before {
		t.Error("a rollback has not restored the credentials")
	}
}

// The chart derives the same clients' secret as keygen, for each line of an existing Secret.
func TestExistingSecret(t *testing.T) {
	c := startCluster(t, clusterOptions{nodes: 1})
	c.sh(`cd %s
		tar -xOf $OLDPWD/dist/dmutex-image.tar layer.tar | tar -x
		for keys in a b; do usr/local/bin/dmutex keygen --keys $keys; done
		kubectl create secret generic own --from-file=secret=<(cat ?/member/secret)
		helm install dmutex $OLDPWD/$CHART --set tls.existingSecret=own,replicas=1
		kubectl get secret dmutex-client -o jsonpath={.data.secret} | base64 -d | diff - <(cat ?/client/secret)`, t.TempDir())
	c.awaitVoters(1)
	began := time.Now()
	c.deleteMembers("", "dmutex-0")
	if took := time.Since(began); took > time.Minute {
		t.Errorf("the only member has waited for %v before it stopped", took)
	}
}

// No Prometheus runs here, so curl follows the ServiceMonitor.
func TestServiceMonitor(t *testing.T) {
	c := startCluster(t, clusterOptions{nodes: 1})
	c.sh("kubectl apply -f cmd/tests/kubernetes/testdata/servicemonitor-crd.yaml && kubectl wait --for=condition=Established crd --all")
	c.install("--set serviceMonitor.enabled=true")
	name := c.field("servicemonitor dmutex", ".spec.endpoints[0].port")[0]
	port := c.sh(`kubectl get service dmutex -o 'jsonpath={.spec.ports[?(@.name=="%s")].port}'`, name)
	curl := fmt.Sprintf(`ip netns exec $CLUSTER-control curl -sS --fail-with-body --noproxy '*' http://%s:%s`, c.field("pod dmutex-0", ".status.podIP")[0], port)
	c.sh("%s/metrics | grep ^dmutex_", curl)
	c.refuses(curl+"/v1/locks/x/acquire --json '{}'", "404")
}

func TestBadValuesAreRefused(t *testing.T) {
	c := startCluster(t, clusterOptions{nodes: 1})
	for values, text := range map[string]string{
		"replicas=0":                                "replicas",
		"replica=5":                                 "replica",
		"settings.peers=a":                          "peers",
		"api.tokens.a.role=root":                    "'read', 'lock', 'admin'",
		"api.tokens.admin.role=read":                "reserved",
		"api.tokens.read.role=admin":                "reserved",
		"api.tokens.lock.prefix=":                   "prefix",
		"initBefore=tomorrow":                       "initBefore",
		"initBefore=2030-13-01":                     "month out of range",
		"voters=4":                                  "exceeds replicas=3",
		"tls.issuerRef.kind=Issuer":                 "has no name",
		"tls.issuerRef.name=a,tls.existingSecret=b": "one source",
	} {
		c.refuses("helm install dmutex $CHART --dry-run=server --set "+values, text)
	}
	c.sh("helm install other $CHART --namespace new --create-namespace --dry-run=server && helm lint --strict $CHART")
	c.refuses("helm template dmutex $CHART", "Helm cannot see the cluster")
	c.refuses("helm template dmutex $CHART --set tls.existingSecret=a,api.existingSecret=b", "initBefore (a time")
}

// No cert-manager runs here, so the test reads what the chart would request from it.
func TestRenderedValues(t *testing.T) {
	c := startCluster(t, clusterOptions{nodes: 1})
	const certManager = "--set tls.issuerRef.name=ca,tls.issuerRef.kind=ClusterIssuer,api.existingSecret=a,initBefore=2030-01-31"
	for flags, lines := range map[string][]string{
		"--dry-run=server --values <(echo 'image: {tag: 20261227}')": {`image: "dmutex:20261227"`},
		"--dry-run=server --set api.tokens=null":                     {"name: dmutex-token-read"},
		certManager: {
			`csi.cert-manager.io/issuer-name: "ca"`,
			`csi.cert-manager.io/issuer-kind: "ClusterIssuer"`,
			"csi.cert-manager.io/uri-sans: dmutex://dmutex.default/member/${POD_NAME}",
			`dnsNames: ["dmutex.default.svc","*.dmutex.default.svc","dmutex","dmutex.default"]`,
			`uris: ["dmutex://dmutex.default/client"]`,
		},
	} {
		out := c.sh("helm template dmutex $CHART %s", flags)
		for _, line := range lines {
			if !strings.Contains(out, line+"\n") {
				t.Errorf("%s: the manifests lack the line %s", flags, line)
			}
		}
		if flags == certManager && strings.Contains(out, "tls.key\":") {
			t.Errorf("%s: the chart creates a private key", flags)
		}
	}
}

func TestPush(t *testing.T) {
	c := &cluster{T: t}
	c.sh("make bin/crane")
	address := freeport.Addrs(t, 1)[0]
	registry := exec.CommandContext(t.Context(), root+"/bin/crane", "registry", "serve", "--address", address)
	if err := registry.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = registry.Wait() }) // The end of the test kills the registry.
	c.refuses("make push", "name your registry")
	c.sh("make push IMAGE=%s/dmutex:1 && bin/crane validate --remote %[1]s/dmutex:1 && bin/crane validate --tarball dist/dmutex-image.tar", address)
	for _, arch := range []string{"amd64", "arm64"} {
		c.sh(`bin/crane export --platform linux/%s %s/dmutex:1 - | tar -xO usr/local/bin/dmutex >%s/dmutex
			go version -m %[3]s/dmutex | grep -c -e GOARCH=%[1]s -e CGO_ENABLED=0 | grep -x 2`, arch, address, t.TempDir())
	}
}
