// Package health checks whether the command of "dmutex lock" works. Its settings have the names and
// the defaults of Docker's health checks.
package health

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"
)

// These are the defaults of a [Monitor].
const (
	DefaultInterval = 30 * time.Second
	DefaultRetries  = 3
)

// maxBodyBytes is how much of a response is read.
const maxBodyBytes = 4096

// Monitor repeats a check until the service counts as unhealthy.
type Monitor struct {
	// Check returns nil if the service works. It must return soon after its context ends.
	Check func(context.Context) error
	// Interval is the time before the first check, and between the starts of two checks. It is also
	// the time limit of a check. It must be positive.
	Interval time.Duration
	// Retries is the number of consecutive failures after which the service is unhealthy.
	Retries int
	// StartPeriod is the time in which failures do not count, unless a check has already passed.
	StartPeriod time.Duration
	// Log receives a message for each failure that counts, and for a recovery. It must not block.
	Log func(message string)
}

// Run blocks until the service is unhealthy, and returns the reason. It returns nil when ctx ends.
func (m *Monitor) Run(ctx context.Context) error {
	startedBy := time.Now().Add(m.StartPeriod)
	ticker := time.NewTicker(m.Interval)
	defer ticker.Stop()
	passed := false
	failures := 0
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil
		}
		starting := !passed && time.Now().Before(startedBy)
		switch err := m.check(ctx); {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			if failures > 0 {
				m.Log("the health check passes again")
			}
			passed = true
			failures = 0
		case !starting:
			failures++
			m.Log(fmt.Sprintf("the health check has failed (%d of %d): %v", failures, m.Retries, err))
			if failures >= m.Retries {
				return err
			}
		}
	}
}

// check runs one check within its time limit.
func (m *Monitor) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, m.Interval)
	defer cancel()
	err := m.Check(ctx)
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("no result within %v", m.Interval)
	}
	return err
}

// URLCheck returns a check that sends a GET request. As in Kubernetes, a status from 200 to 399 is
// a success. The check follows no redirect. Its errors omit the URL, which may contain a secret.
func URLCheck(address string) (func(context.Context) error, error) {
	parsed, err := url.Parse(address)
	if err != nil || parsed.Hostname() == "" || !isHTTP(parsed.Scheme) {
		return nil, errors.New("use a URL such as http://localhost:8080/healthz")
	}
	client := &http.Client{
		// Each check connects again, because a service that accepts no connections does not work.
		Transport:     &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return func(ctx context.Context) error {
		err := get(ctx, client, address)
		if failure, ok := errors.AsType[*url.Error](err); ok {
			return failure.Err
		}
		return err
	}, nil
}

func isHTTP(scheme string) bool { return scheme == "http" || scheme == "https" }

func get(ctx context.Context, client *http.Client, address string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return err
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode < http.StatusOK || response.StatusCode >= http.StatusBadRequest {
		return fmt.Errorf("HTTP status %.80s", response.Status)
	}
	_, err = io.Copy(io.Discard, io.LimitReader(response.Body, maxBodyBytes))
	return err
}
