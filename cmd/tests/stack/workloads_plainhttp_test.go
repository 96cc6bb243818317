//go:build linux

package stack

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// plainClient uses the HTTP API as curl does, with one connection for each call. It shares no code
// with package client.
type plainClient struct {
	process *lab.Process
	addr    string
}

// do sends a request, and returns the status and the body of the response.
func (p plainClient) do(ctx context.Context, method, path string, header http.Header, body any) (int, []byte, error) {
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body)
	}
	request, _ := http.NewRequest(method, "http://"+p.addr+path, bytes.NewReader(text))
	if header != nil {
		request.Header = header
	}
	if request.Header.Get("Authorization") == "" {
		request.Header.Set("Authorization", "Bearer "+apiToken)
	}
	conn, err := p.process.Dial(ctx, "tcp", p.addr)
	if err != nil {
		return 0, nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := request.Write(conn); err != nil {
		return 0, nil, err
	}
	return readResponse(conn)
}

func readResponse(conn net.Conn) (int, []byte, error) {
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return response.StatusCode, text, err
}

// doLockRequest sends a request to /v1/locks/NAME/ENDPOINT, and decodes its result or its error.
func (p plainClient) doLockRequest(
	ctx context.Context, method, name, endpoint string, header http.Header, body, result any,
) error {
	code, text, err := p.do(ctx, method, "/v1/locks/"+url.PathEscape(name)+"/"+endpoint, header, body)
	if err != nil {
		return err
	}
	if code == http.StatusOK {
		return json.Unmarshal(text, result)
	}
	failure := new(status.Error)
	if err := json.Unmarshal(text, failure); err != nil {
		return fmt.Errorf("status %d: %q", code, text)
	}
	return failure
}

// plainLease is a lease of a caller that follows docs/reference/HTTP-REFERENCE.md.
type plainLease struct {
	plainClient

	caller   *caller
	name     string
	secret   string
	sequence int
	deadline atomic.Int64 // A reading of the caller's clock.
}

func (l *plainLease) remaining() time.Duration {
	return max(0, time.Duration(l.deadline.Load())-l.caller.machine.Now())
}

// extend posts to the endpoint "acquire", "renew" or "watch", and computes the deadline by the
// documented rules.
func (l *plainLease) extend(endpoint string, body any) (response wire.LeaseResponse, err error) {
	err = l.caller.call(fmt.Sprintf("posts %s of %s", endpoint, l.name), func(ctx context.Context) error {
		sent := l.caller.machine.Now()
		err := l.doLockRequest(ctx, http.MethodPost, l.name, endpoint, nil, body, &response)
		if err == nil {
			deadline := int64(sent + time.Duration(response.ValidMS)*time.Millisecond)
			l.deadline.Store(max(l.deadline.Load(), deadline, response.DeadlineNS))
		}
		return err
	})
	return response, err
}

// renew renews the lease. Half of the time it uses the endpoint "watch". That endpoint is a long
// poll on the caller's own lease: it renews the lease at once, but responds much later.
func (l *plainLease) renew() (err error) {
	c := l.caller
	if c.oneIn(2) {
		_, err = l.extend("renew", wire.RenewRequest{Secret: l.secret})
	} else {
		_, err = l.extend("watch", wire.WatchRequest{Secret: l.secret, WaitMS: c.between(ttl/10, ttl/2).Milliseconds()})
	}
	return err
}

// value reads the value, or writes it if body is not nil.
func (l *plainLease) value(ctx context.Context, method string, body any) (v status.Value, err error) {
	l.sequence++
	header := http.Header{"Lease-Secret": {l.secret}, "Lease-Sequence": {strconv.Itoa(l.sequence)}}
	err = l.doLockRequest(ctx, method, l.name, "value", header, body, &v)
	if e, ok := errors.AsType[*status.Error](err); ok && e.Value != nil {
		v = *e.Value
	}
	return v, err
}

func (l *plainLease) read(ctx context.Context) (status.Value, error) {
	return l.value(ctx, http.MethodGet, nil)
}

func (l *plainLease) write(ctx context.Context, w client.Write) (status.Value, error) {
	body := map[string][]byte{"data": append([]byte{}, w.Data...)}
	if w.Compare {
		body["if_data"] = append([]byte{}, w.If...)
	}
	return l.value(ctx, http.MethodPut, body)
}

// holdOverPlainHTTP lets the agent choose the secret. It renews only now and then, and sometimes
// forgets to release the lock.
func holdOverPlainHTTP(c *caller) {
	l := &plainLease{plainClient: plainClient{c.process, pick(c.random, c.addrs...)}, caller: c, name: c.hotName()}
	acquired, err := l.extend("acquire", map[string]any{
		"wait_ms": pick(c.random, 0, 2000), "ttl_ms": c.between(proxy.MinLeaseTTL, 2*ttl).Milliseconds(), "token": c.oneIn(2),
		"boot_id": c.process.BootID(),
	})
	if err != nil {
		return
	}
	l.secret = acquired.Secret
	h := c.leases.begin(&holding{caller: c, agent: c.agentAt[l.addr], name: l.name, id: acquired.ID, remaining: l.remaining})
	if acquired.Token != 0 {
		c.leases.checkToken(h, acquired.Token, nil)
	}
	for range c.IntN(c.steps) {
		time.Sleep(c.between(time.Millisecond, 300*time.Millisecond))
		if c.oneIn(2) {
			c.useValue(l.name, l.read, l.write)
		} else if errors.Is(l.renew(), status.CodeLost) {
			break
		}
	}
	if !c.oneIn(4) {
		h.releasing.Store(true)
		_ = c.call("posts release of "+l.name, func(ctx context.Context) error {
			return l.doLockRequest(ctx, http.MethodPost, l.name, "release", nil, wire.ReleaseRequest{Secret: l.secret}, &struct{}{})
		})
	}
}

// abandonPoll waits for a change that never comes, and then disconnects.
func abandonPoll(c *caller) {
	p := plainClient{c.process, pick(c.random, c.addrs...)}
	ctx, cancel := context.WithTimeout(c.ctx, c.between(ttl/10, 2*ttl))
	defer cancel()
	var holders wire.HoldersResponse
	if p.doLockRequest(ctx, http.MethodGet, "unused", "holders", nil, nil, &holders) == nil {
		_ = p.doLockRequest(ctx, http.MethodGet, "unused", "holders?wait_ms=3600000&index="+holders.Index, nil, nil, &holders)
	}
}
