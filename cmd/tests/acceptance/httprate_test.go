//go:build acceptance && linux

package acceptance

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
)

// TestHTTPRate prints how many locks per second are acquired and released through one of three
// agents. With -older it alternates between that program and this build, and prints their ratio.
func TestHTTPRate(t *testing.T) {
	const rounds = 5
	clusters := []*cluster{startCluster(t, fleet.Config{Members: fleet.Names(3)})}
	if *older != "" {
		program := func(string) []string { return []string{*older} }
		clusters = append(clusters, startCluster(t, fleet.Config{Members: fleet.Names(3), ProgramOn: program}))
	}
	for _, callers := range []int{1, 64} {
		rates := make([][]float64, len(clusters))
		for range rounds {
			for i, c := range clusters {
				rates[i] = append(rates[i], c.httpRate(callers, 2*time.Second))
			}
		}
		for _, r := range rates {
			slices.Sort(r)
		}
		t.Logf("     %d callers: %.0f locks per second", callers, rates[0])
		if *older != "" {
			t.Logf("     %d callers, older program: %.0f; ratio of the medians: %.2f",
				callers, rates[1], rates[0][rounds/2]/rates[1][rounds/2])
		}
	}
}

// httpRate acquires and releases locks with new names for a period, and returns the rate per
// second.
func (c *cluster) httpRate(callers int, period time.Duration) float64 {
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: callers}}
	defer client.CloseIdleConnections()
	var count atomic.Int64
	var wg sync.WaitGroup
	began := time.Now()
	for range callers {
		wg.Go(func() {
			for time.Since(began) < period {
				url := fmt.Sprintf("http://%s/v1/locks/%d-%d", c.API("n1"), began.UnixNano(), count.Add(1))
				secret, err := post(client, url+"/acquire", `{"wait_ms": 10000}`)
				if err == nil {
					_, err = post(client, url+"/release", fmt.Sprintf(`{"secret": %q}`, secret))
				}
				if err != nil {
					c.t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	return float64(count.Load()) / time.Since(began).Seconds()
}

// post makes one call of the HTTP API, and returns the secret in its response, if there is one.
func post(client *http.Client, url, body string) (secret string, err error) {
	response, err := client.Post(url, "application/json", strings.NewReader(body))
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("POST %s: %s, %s, error %w", url, response.Status, text, err)
	}
	var lease struct{ Secret string }
	err = json.Unmarshal(text, &lease)
	return lease.Secret, err
}
