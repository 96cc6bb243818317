//go:build kubernetes

package kubernetes

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/freeport"
)

// awaitNoBootstrap waits until no running member has the bootstrap setting.
func (c *cluster) awaitNoBootstrap() {
	c.Helper()
	for _, pod := range []string{"dmutex-0", "dmutex-1", "dmutex-2"} {
		c.await(pod+" has no bootstrap setting", func() (any, bool) {
			s := c.status(pod)
			return s.Hints, s.Ready && len(s.Hints) == 0
		})
	}
}

func TestInstallOnThreeNodes(t *testing.T) {
	c := startBusy(t)
	nodes := c.field("pods -l app.kubernetes.io/name=dmutex", ".spec.nodeName")
	if slices.Sort(nodes); !slices.Equal(nodes, []string{"n1", "n2", "n3"}) {
		t.Errorf("the members run on %q, want one on each node", nodes)
	}
	c.expectOnlyOwnKey("dmutex-0")
	c.expectOnlyOwnKey("dmutex-2")
	c.awaitNoBootstrap()
	for _, line := range c.grep("*", "agent", "level=") {
		// While the DNS cache hides the other members, it is true that no lock can be acquired.
		if !strings.Contains(line, "level=info") && !strings.Contains(line, "has not joined a cluster yet") {
			t.Errorf("a healthy first start logs: %s", line)
		}
	}
	const evict = `echo '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "POD"}}' |
		kubectl create --raw /api/v1/namespaces/default/pods/POD/eviction -f -`
	c.sh("%s", strings.ReplaceAll(evict, "POD", "dmutex-0"))
	c.eventually("kubectl get pod dmutex-0 | grep '0/1 *Running'")
	c.refuses(strings.ReplaceAll(evict, "POD", "dmutex-1"), "disruption budget")
	c.awaitVoters(3)
	c.expectUndisturbed()
}

// expectOnlyOwnKey searches all files that a member's process can see for private keys.
func (c *cluster) expectOnlyOwnKey(pod string) {
	c.Helper()
	c.sh(`kubectl debug %s --container search --target agent --image busybox:1.37 --profile restricted -- sh -c \
		'cd /proc/1/root; find . \( -path ./proc -o -path ./sys -o -path ./dev \) -prune -o -type f -print |
		xargs grep -l "^-----BEGIN .*PRIVATE KEY" | xargs sha256sum; echo done'`, pod)
	c.await("the search in "+pod, func() (any, bool) { return c.outputs(pod, "search"), c.grep(pod, "search", "done") != nil })
	own := c.sh(`kubectl get secret dmutex-members -o jsonpath='{.data.%s\.key}' | base64 -d | sha256sum | cut -c1-64`, pod)
	if got, want := c.grep(pod, "search", ""), []string{own + "  ./etc/dmutex/keys/tls.key", "done"}; !slices.Equal(got, want) {
		c.Errorf("%s can read %q, want %q", pod, got, want)
	}
}

// The first installation names an image that does not exist. It also has a single member and no TLS
// for the API.
func TestUpgradeCompletesAFailedInstallation(t *testing.T) {
	c := startCluster(t, 1)
	c.refuses("helm install dmutex $CHART --set image.tag=missing,replicas=1,api.tls=false --timeout 10s", "post-install")
	if got, want := c.field("job dmutex-bootstrap", ".spec.template.spec.volumes[0].secret.secretName")[0], "dmutex-token-read"; got != want {
		c.Errorf("the Job that waits for the voters mounts %s, want %s", got, want)
	}
	c.sh("helm upgrade dmutex $CHART --reuse-values --set image.tag=dev --wait")
	c.awaitVoters(1)
	c.refuses("kubectl get configmap dmutex-bootstrap", "not found")
}

// Helm gives up before the hooks have finished, but the members still found the cluster.
func TestUnfinishedInstallationIsNotScaledDown(t *testing.T) {
	c := startCluster(t, 1)
	c.refuses("helm install dmutex $CHART --timeout 1s", "post-install")
	c.sh("kubectl rollout status statefulset/dmutex")
	c.refuses("helm upgrade dmutex $CHART --reuse-values --set replicas=1", "upgrade with replicas=3 first")
}

// No Prometheus runs here, so curl follows the ServiceMonitor.
func TestServiceMonitor(t *testing.T) {
	c := startCluster(t, 1)
	c.sh("kubectl apply -f cmd/internal/kubernetes/testdata/servicemonitor-crd.yaml && kubectl wait --for=condition=Established crd --all")
	c.install("--set serviceMonitor.enabled=true")
	name := c.field("servicemonitor dmutex", ".spec.endpoints[0].port")[0]
	port := c.sh(`kubectl get service dmutex -o 'jsonpath={.spec.ports[?(@.name=="%s")].port}'`, name)
	curl := fmt.Sprintf(`ip netns exec $CLUSTER-control curl -sS --fail-with-body --noproxy '*' http://%s:%s`, c.field("pod dmutex-0", ".status.podIP")[0], port)
	c.sh("%s/metrics | grep ^dmutex_", curl)
	c.refuses(curl+"/v1/locks/x/acquire --json '{}'", "404")
}

func TestBadValuesAreRefused(t *testing.T) {
	c := startCluster(t, 1)
	for values, text := range map[string]string{
		"replicas=0":                                "replicas",
		"replica=5":                                 "replica",
		"settings.peers=a":                          "peers",
		"api.tokens.a.role=root":                    "'read', 'lock', 'admin'",
		"api.tokens.admin.role=read":                "reserved",
		"api.tokens.read.role=admin":                "reserved",
		"api.tokens.lock.prefix=":                   "prefix",
		"voters=4":                                  "exceeds replicas=3",
		"tls.issuerRef.kind=Issuer":                 "has no name",
		"tls.issuerRef.name=a,tls.existingSecret=b": "one source",
	} {
		c.refuses("helm install dmutex $CHART --dry-run=server --set "+values, text)
	}
	c.sh("helm install other $CHART --namespace new --create-namespace --dry-run=server && helm lint --strict $CHART")
	c.refuses("helm template dmutex $CHART", "Helm cannot see the cluster")
	c.refuses("helm template dmutex $CHART --set tls.existingSecret=a,api.existingSecret=b", "bootstrap (true for")
}

// No cert-manager runs here, so the test reads what the chart would request from it.
func TestRenderedValues(t *testing.T) {
	c := startCluster(t, 1)
	const certManager = "--set tls.issuerRef.name=ca,tls.issuerRef.kind=ClusterIssuer,api.existingSecret=a,bootstrap=false"
	for flags, lines := range map[string][]string{
		"--dry-run=server --values <(echo 'image: {tag: 20261227}')": {`image: "dmutex:20261227"`},
		"--dry-run=server --set api.tokens=null":                     {"name: dmutex-token-read"},
		certManager: {
			`csi.cert-manager.io/issuer-name: "ca"`,
			`csi.cert-manager.io/issuer-kind: "ClusterIssuer"`,
			"csi.cert-manager.io/uri-sans: dmutex://dmutex.default/member/${POD_NAME}",
			"csi.cert-manager.io/dns-names: dmutex.default.svc,${POD_NAME}.dmutex.default.svc",
			`uris: ["dmutex://dmutex.default/client"]`,
		},
	} {
		out := c.sh("helm template dmutex $CHART %s", flags)
		for _, line := range lines {
			if !strings.Contains(out, line+"\n") {
				t.Errorf("%s: the manifests lack the line %s", flags, line)
			}
		}
		if flags == certManager && strings.Contains(out, "tls.key:") {
			t.Errorf("%s: the chart creates a private key", flags)
		}
	}
}

func TestPush(t *testing.T) {
	c := &cluster{T: t}
	c.sh("make bin/crane")
	addresses, err := freeport.Addrs(1)
	if err != nil {
		t.Fatal(err)
	}
	address := addresses[0]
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
