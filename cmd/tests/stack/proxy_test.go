//go:build linux

package stack

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
)

const (
	firstProxyPort = 8000
	proxyTimeout   = 3 * ttl
)

// httpProxy is an HTTP proxy with one port for each agent. It finishes a request even if the caller
// has left, and it sends some requests twice.
type httpProxy struct {
	*simulation

	process *lab.Process

	mu     sync.Mutex
	random random
}

func newProxy(sim *simulation) *httpProxy {
	p := &httpProxy{simulation: sim, process: sim.Net.Machine("proxy").Start(), random: sim.random("proxy")}
	for i, a := range sim.agents {
		listener, err := p.process.Listen("tcp", p.addr(i))
		if err != nil {
			sim.t.Fatal(err)
		}
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.serve(w, r, a) })}
		go func() { _ = server.Serve(listener) }()
	}
	return p
}

func (p *httpProxy) addr(agent int) string {
	return p.Net.Machine("proxy").Addr(uint16(firstProxyPort + agent))
}

func (p *httpProxy) serve(w http.ResponseWriter, r *http.Request, to *agent) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	r = r.Clone(p.ctx)
	code, text, err := p.forward(r, body, to)
	p.mu.Lock()
	roll := p.random.IntN(20)
	delay := p.random.between(time.Millisecond, 2*ttl)
	p.mu.Unlock()
	switch roll {
	case 0: // The first response was lost.
		p.notef("the proxy repeats %s %s", r.Method, r.URL.Path)
		code, text, err = p.forward(r, body, to)
	case 1: // An earlier attempt was only delayed.
		time.AfterFunc(delay, func() {
			p.notef("the proxy repeats %s %s after %v", r.Method, r.URL.Path, delay)
			_, _, _ = p.forward(r, body, to)
		})
	}
	if err != nil {
		http.Error(w, "bad gateway", http.StatusBadGateway)
		return
	}
	w.WriteHeader(code)
	_, _ = w.Write(text)
}

func (p *httpProxy) forward(r *http.Request, body []byte, to *agent) (int, []byte, error) {
	ctx, cancel := context.WithTimeout(p.ctx, proxyTimeout)
	defer cancel()
	conn, err := p.process.Dial(ctx, "tcp", to.addr())
	if err != nil {
		return 0, nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	request := r.Clone(ctx)
	request.Body = io.NopCloser(bytes.NewReader(body))
	if err := request.Write(conn); err != nil {
		return 0, nil, err
	}
	return readResponse(conn)
}
