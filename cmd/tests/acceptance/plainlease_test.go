//go:build acceptance && linux

package acceptance

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
	"github.com/treequorum/dmutex/dmutex/x/api/server"
	"github.com/treequorum/dmutex/transport/x/async"
)

// Acquire returns a lease of the Go client. That client needs an agent of this version, so a cluster
// with other programs gets a lease over plain HTTP.
func (c *cluster) Acquire(ctx context.Context, agent, lock string) (chaos.Lease, error) {
	if len(c.options.programs) == 0 {
		return c.Fleet.Acquire(ctx, agent, lock)
	}
	l := &plainLease{cluster: c, agent: agent, lock: lock, lost: make(chan struct{})}
	if err := l.call(ctx, "acquire", map[string]any{"wait_ms": forever.Milliseconds(), "token": true}); err != nil {
		return nil, err
	}
	if err := l.call(ctx, "renew", map[string]any{"secret": l.secret}); err != nil { // The wait may have been long.
		return nil, err
	}
	ctx, l.stop = context.WithCancel(ctx)
	go l.renew(ctx)
	return l, nil
}

// plainLease uses only the calls that every version of the agent has.
type plainLease struct {
	cluster             *cluster
	agent, lock, secret string
	stop                func()
	lost                chan struct{}
	deadline            atomic.Int64
	token               atomic.Uint64
}

func (l *plainLease) Deadline() time.Duration { return time.Duration(l.deadline.Load()) }
func (l *plainLease) Lost() <-chan struct{}   { return l.lost }
func (l *plainLease) Token() uint64           { return l.token.Load() }
func (*plainLease) Request() string           { return "" }

func (l *plainLease) Release() {
	l.stop()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = l.call(ctx, "release", map[string]any{"secret": l.secret}) // After an error, the lease expires.
}

func (l *plainLease) renew(ctx context.Context) {
	for async.Sleep(ctx, 100*time.Millisecond) {
		if err := l.call(ctx, "renew", map[string]any{"secret": l.secret}); strings.HasPrefix(fmt.Sprint(err), "not_held") {
			close(l.lost)
			return
		}
	}
}

func (l *plainLease) call(ctx context.Context, verb string, fields map[string]any) error {
	body, _ := json.Marshal(fields) // The fields are plain values.
	target := strings.TrimSuffix(l.cluster.Page(l.agent), server.PagePath) + "/v1/locks/" + url.PathEscape(l.lock) + "/" + verb
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, target, bytes.NewReader(body))
	if err != nil {
		return err
	}
	sent := l.cluster.Now()
	response, err := l.cluster.HTTP(l.agent).Transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	var reply struct {
		Code, Message, Secret string
		Token                 uint64 `json:"token,string"`
		ValidMS               int64  `json:"valid_ms"`
	}
	if err := json.NewDecoder(response.Body).Decode(&reply); err != nil || response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s (status %d, error: %w)", reply.Code, reply.Message, response.StatusCode, err)
	}
	if verb == "acquire" {
		l.secret = reply.Secret
	}
	l.token.CompareAndSwap(0, reply.Token)
	l.deadline.Store(max(l.deadline.Load(), int64(sent)+reply.ValidMS*int64(time.Millisecond)))
	return nil
}
