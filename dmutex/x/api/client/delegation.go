package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/async"
)

const (
	// maxSequences limits how often one write requests a sequence number. The write needs another
	// number only if it was so slow that another call has overtaken it.
	maxSequences = 100
	// delegatedPatience limits the time for which a delegated call is repeated.
	delegatedPatience = time.Minute
)

// Delegation lets other processes use the value of a lock under a lease, and permits nothing else.
// It needs no API token, survives a clean restart of the agent, and ends with the lease. It
// contains a secret, so do not log it.
//
// Any number of processes and goroutines may use it at the same time. A write never takes effect
// twice. A write that has failed never takes effect after a call that began later.
//
// "dmutex lock" passes its command the variable DMUTEX_LOCKS, which can be decoded from JSON into a
// map[string]Delegation.
type Delegation struct {
	// Lock is the name of the lock.
	Lock string `json:"lock"`
	// Agent is the agent that has granted the lease: the path of its socket, http://IP:port or
	// https://IP:port. Behind a gateway, a path may follow the port.
	Agent string `json:"agent"`
	// Host is the Host header for the agent, by which a gateway may route. It is empty if it equals
	// the IP address and port, and for a socket.
	Host string `json:"host,omitempty"`
	// ServerName is the host for which the agent's certificate must be valid. It is empty without TLS.
	ServerName string `json:"server_name,omitempty"`
	// Secret is the value secret of the lease.
	Secret string `json:"value_secret"`
	// TTLMS is the TTL of the lease in milliseconds.
	TTLMS int64 `json:"ttl_ms"`
}

// Delegate returns the delegation of the lease. It does not block. Once the delegation has been
// used, [Lease.Value] and [Lease.SetValue] fail with [status.CodeBadRequest], so the holder must
// use the delegation too. The calls for a job are not affected.
func (l *Lease) Delegate() Delegation {
	d := Delegation{
		Lock:   l.name,
		Agent:  l.agent.address.scheme + "://" + l.agent.ipPort + l.agent.address.prefix,
		Secret: l.valueSecret,
		TTLMS:  l.ttl.Milliseconds(),
	}
	if l.agent.address.isSocket() {
		d.Agent = l.Agent()
	}
	if l.agent.address.authority != l.agent.ipPort {
		d.Host = l.agent.address.authority
	}
	if l.agent.address.tls != nil {
		d.ServerName = l.agent.address.tls.ServerName
	}
	return d
}

// Value returns the value of the lock. Under a shared lease or a slot, it peeks like
// [Client.PeekValue]. Of cfg, it uses only TLS, CAFile and Dial.
//
// Value retries for up to a minute while the agent is restarting or overloaded, but gives up on an
// agent that is unreachable for the TTL of the lease. Each attempt blocks for 15 seconds at most.
// The error is a [*status.Error], an [*UnreachableError], or the cause of ctx. It matches
// [status.CodeLost] if the lease has ended.
func (d Delegation) Value(ctx context.Context, cfg Config) (status.Value, error) {
	c := d.client(cfg)
	defer c.Close()
	return d.call(ctx, c, http.MethodGet, 0, nil)
}

// SetValue is like [Client.SetValue], but uses the delegated lease. It blocks and fails like
// [Delegation.Value]. Under a shared lease or a slot, the error has [status.CodeBadRequest].
func (d Delegation) SetValue(ctx context.Context, cfg Config, w Write) (v status.Value, err error) {
	c := d.client(cfg)
	defer c.Close()
	var sequence uint64
	for range maxSequences {
		v, err = d.call(ctx, c, http.MethodPut, sequence, w.request())
		failure, ok := errors.AsType[*status.Error](err)
		switch {
		case ok && failure.Value != nil:
			return *failure.Value, err
		case !ok || failure.Code != status.CodeSequenceNeeded:
			return v, err
		}
		sequence = failure.Sequence
	}
	return v, status.CodeOverloaded.Errorf("other calls under this lease keep overtaking this write: try again later")
}

// client returns a client of the lease's agent.
func (d Delegation) client(cfg Config) *Client {
	secure := cmp.Or(cfg.TLS.Clone(), &tls.Config{MinVersion: tls.VersionTLS12})
	secure.ServerName = d.ServerName
	return New(Config{Addr: d.Agent, TLS: secure, CAFile: cfg.CAFile, Dial: cfg.Dial})
}

// call repeats a request while the agent is unavailable. A write keeps its sequence number, which
// the agent accepts only once.
func (d Delegation) call(
	ctx context.Context, c *Client, method string, sequence uint64, body any,
) (status.Value, error) {
	began := time.Now()
	var down time.Duration // How long the agent has been unreachable. Time in its queue does not count.
	var refusals int
	for {
		v, err := d.send(ctx, c, method, sequence, body)
		if unreachable, ok := errors.AsType[*UnreachableError](err); ok {
			down += unreachable.Timeout + retryPause
		} else {
			down = 0
		}
		if !isTemporary(err) || down > d.ttl() || time.Since(began) >= delegatedPatience {
			return v, err
		}
		pause := retryPause
		if status.CodeOf(err) == status.CodeOverloaded {
			pause = OverloadDelay(refusals, delegatedPatience-time.Since(began))
			refusals++
		}
		if !async.Sleep(ctx, pause) {
			return v, context.Cause(ctx)
		}
	}
}

func (d Delegation) send(
	ctx context.Context,
	c *Client,
	method string,
	sequence uint64,
	body any,
) (v status.Value, err error) {
	to, err := c.choose(ctx, new(round), dialTimeout)
	if err != nil {
		return v, err
	}
	request, err := newRequest(to, method, lockPath(d.Lock)+"/value", body)
	if err != nil {
		return v, err
	}
	request.Host = cmp.Or(d.Host, request.Host)
	request.Header.Set(wire.ValueSecretHeader, d.Secret)
	if sequence != 0 {
		request.Header.Set(wire.SequenceHeader, strconv.FormatUint(sequence, 10))
	}
	err = c.send(ctx, to, request, &v, wire.StorageTimeout+responseSlack)
	return v, err
}

func (d Delegation) ttl() time.Duration { return time.Duration(d.TTLMS) * time.Millisecond }
