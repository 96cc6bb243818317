package lock

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// These are the defaults of a [healthMonitor].
const (
	defaultHealthInterval = 30 * time.Second
	defaultHealthRetries  = 3
)

const (
	// maxBodyBytes is how much of a response is read.
	maxBodyBytes = 4096
	// errorBodyTime limits the wait for the body of a failure, so that a timeout does not hide the
	// status.
	errorBodyTime = 50 * time.Millisecond
)

// healthMonitor repeats a check until the service counts as unhealthy. Its settings have the names
// and the defaults of Docker's health checks.
type healthMonitor struct {
	// Check returns nil if the service works. It must return soon after its context ends.
	Check func(context.Context) error
	// Interval is the time before the first check, and between the starts of two checks. It is also
	// the time limit of a check. It must be positive.
	Interval time.Duration
	// Retries is the number of consecutive failures after which the service is unhealthy.
	Retries int
	// StartPeriod is the time in which failures do not count, unless a check has already passed.
	StartPeriod time.Duration
	// Report receives each failure that counts, with the number of consecutive failures. It receives
	// 0 and nil for a recovery. It must not block.
	Report func(failures int, err error)

	request string // The request of an HTTP check, without secrets.
	passed  bool   // A check has passed, possibly in an earlier call of Run.
}

// Run blocks until the service is unhealthy, and returns the reason. It returns nil when ctx ends.
// Calls must not overlap.
func (m *healthMonitor) Run(ctx context.Context) error {
	startedBy := time.Now().Add(m.StartPeriod)
	ticker := time.NewTicker(m.Interval)
	defer ticker.Stop()
	failures := 0
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil
		}
		starting := !m.passed && time.Now().Before(startedBy)
		switch err := m.check(ctx); {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			if failures > 0 {
				m.Report(0, nil)
			}
			m.passed = true
			failures = 0
		case !starting:
			failures++
			m.Report(failures, err)
			if failures >= m.Retries {
				return m.reason(err)
			}
		}
	}
}

// reason explains the last failure. If no check has passed, the check itself may be wrong.
func (m *healthMonitor) reason(err error) error {
	if m.passed {
		return err
	}
	return fmt.Errorf("no check has ever passed; %w", err)
}

// check runs one check within its time limit.
func (m *healthMonitor) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, m.Interval)
	defer cancel()
	err := m.Check(ctx)
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("no result within %v", m.Interval)
	}
	if err != nil && m.request != "" {
		return fmt.Errorf("%s: %w", m.request, err)
	}
	return err
}

// SetURL sets Check to a GET request. As in Kubernetes, a status from 200 to 399 is a success, and
// no proxy is used. The check follows no redirect. The errors of the Monitor name the URL without
// its user and its query, which may contain secrets.
func (m *healthMonitor) SetURL(address string) error {
	parsed, err := url.Parse(address)
	if err != nil || parsed.Hostname() == "" || !isHTTP(parsed.Scheme) {
		return errors.New("use a URL such as http://localhost:8080/healthz")
	}
	client := &http.Client{
		// Each check connects again, because a service that accepts no connections does not work.
		Transport:     &http.Transport{DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	m.request = fmt.Sprintf("GET %.80s", &url.URL{Scheme: parsed.Scheme, Host: parsed.Host, Path: parsed.Path})
	m.Check = func(ctx context.Context) error {
		err := getURL(ctx, client, address)
		if failure, ok := errors.AsType[*url.Error](err); ok {
			return failure.Err
		}
		return err
	}
	return nil
}

func isHTTP(scheme string) bool { return scheme == "http" || scheme == "https" }

func getURL(ctx context.Context, client *http.Client, address string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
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
		defer time.AfterFunc(errorBodyTime, cancel).Stop()
		return statusError(response)
	}
	_, err = io.Copy(io.Discard, io.LimitReader(response.Body, maxBodyBytes))
	return err
}

// statusError describes a response that has failed, with the start of its body on one line.
func statusError(response *http.Response) error {
	body, _ := io.ReadAll(io.LimitReader(response.Body, maxBodyBytes)) // A part of the body is useful too.
	text := withoutSecrets(string(body), response.Request)             // An error page may repeat the request.
	text = strings.Join(strings.Fields(text), " ")
	if text == "" {
		return fmt.Errorf("HTTP status %.80s", response.Status)
	}
	return fmt.Errorf("HTTP status %.80s: %.100s", response.Status, text)
}

// withoutSecrets removes the query and the credentials of a request from a text.
func withoutSecrets(text string, request *http.Request) string {
	_, password, _ := request.BasicAuth()
	encoded := strings.TrimPrefix(request.Header.Get("Authorization"), "Basic ")
	for _, secret := range []string{request.URL.RawQuery, encoded, password} {
		if secret != "" {
			text = strings.ReplaceAll(text, secret, "...")
		}
	}
	return text
}
