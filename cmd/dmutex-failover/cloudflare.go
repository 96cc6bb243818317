package main

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Cloudflare allows a user 1,200 requests in five minutes, and then blocks all requests for five minutes.
// Source: https://developers.cloudflare.com/fundamentals/api/reference/limits/
const (
	cloudflareBlock = 5 * time.Minute
	// maxRequests limits the concurrent requests of one site.
	maxRequests = 8
	// spareRequests is the rest of the quota at which a site pauses. Other sites have requests under way.
	spareRequests = 50
)

// pingTime is the silence after which a connection is tested, and the time that the test may take.
const pingTime = 4 * time.Second

var quotaPattern = regexp.MustCompile(`;\s*r=(\d+);\s*t=(\d+)`)

// cloudflareClient sends the requests of the provider, which by itself would list the whole zone for each
// read, and would ignore the rate limit. It is safe for concurrent use.
type cloudflareClient struct {
	http  *http.Client
	slots chan struct{}

	mu          sync.Mutex
	pausedUntil time.Time
}

func newCloudflareClient() *cloudflareClient {
	// All requests share one HTTP/2 connection, and only a ping shows that its route is gone.
	standard, _ := http.DefaultTransport.(*http.Transport) // Nothing in this program replaces it.
	transport := standard.Clone()
	transport.HTTP2 = &http.HTTP2Config{SendPingTimeout: pingTime, PingTimeout: pingTime}
	return &cloudflareClient{http: &http.Client{Transport: transport}, slots: make(chan struct{}, maxRequests)}
}

// Do implements the provider's interface HTTPClient.
func (c *cloudflareClient) Do(r *http.Request) (*http.Response, error) {
	if s, ok := r.Context().Value(serviceKey{}).(*service); ok && strings.HasSuffix(r.URL.Path, "/dns_records") {
		query := r.URL.Query()
		query.Set("name", s.Name)
		query.Set("type", s.recordType())
		r.URL.RawQuery = query.Encode()
	}
	select {
	case c.slots <- struct{}{}:
		defer func() { <-c.slots }()
	case <-r.Context().Done():
		return nil, context.Cause(r.Context())
	}
	if left := c.pause(0); left > 0 {
		return nil, errRateLimit(left)
	}
	response, err := c.http.Do(r)
	if err != nil {
		return nil, err
	}
	if left := c.pause(pauseAfter(response)); response.StatusCode == http.StatusTooManyRequests {
		_ = response.Body.Close()
		return nil, errRateLimit(left)
	}
	return response, nil
}

// pause refuses all requests for at least d, and returns for how long they are refused.
func (c *cloudflareClient) pause(d time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	d = max(d, time.Until(c.pausedUntil))
	c.pausedUntil = time.Now().Add(d)
	return d
}

// pauseAfter returns how long the headers of a response ask the client to wait.
func pauseAfter(response *http.Response) (d time.Duration) {
	parse := func(text string) time.Duration {
		seconds, err := strconv.ParseUint(text, 10, 16)
		if err != nil {
			return time.Minute
		}
		return min(time.Duration(seconds)*time.Second, cloudflareBlock)
	}
	if response.StatusCode == http.StatusTooManyRequests {
		return parse(response.Header.Get("Retry-After"))
	}
	for _, quota := range quotaPattern.FindAllStringSubmatch(response.Header.Get("Ratelimit"), -1) {
		if remaining, err := strconv.Atoi(quota[1]); err == nil && remaining <= spareRequests {
			d = max(d, parse(quota[2]))
		}
	}
	return d
}

func errRateLimit(left time.Duration) error {
	return fmt.Errorf("the rate limit of Cloudflare's API allows no request for %v: "+
		"check what else uses this account, and whether a server keeps failing and recovering", left.Round(time.Second))
}
