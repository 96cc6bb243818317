package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

// prepareAgentAPIs is like prepareAgents, but the callers reach the agents' HTTP APIs.
func prepareAgentAPIs(ctx context.Context, l *lab, c *cluster) ([][]string, error) {
	servers, err := prepareAgents(ctx, l, c)
	var apis []string
	for _, command := range c.commands {
		apis = append(apis, command[slices.Index(command, "--api")+1])
	}
	c.reach = [][]string{apis}
	return servers, err
}

func dialConnect(_ context.Context, v view) (client, error) {
	locks, err := dmutex.Connect(dmutex.Remote{Addr: v.addrs[v.first%len(v.addrs)]})
	return func(ctx context.Context, name string) (held, error) {
		lease, err := locks.Mutex(name, dmutex.WithToken()).Lock(ctx)
		if err != nil {
			return held{}, err
		}
		return held{unlock: lease.Unlock}, nil
	}, err
}

// dialPlainHTTP returns a client that follows docs/programs/HTTP.md, with a pool of connections.
func dialPlainHTTP(_ context.Context, v view) (client, error) {
	agent := plainAgent{
		url:    "http://" + v.addrs[v.first%len(v.addrs)] + "/v1/locks/",
		client: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: v.callers}},
	}
	return func(ctx context.Context, name string) (held, error) {
		wait := patience
		if deadline, ok := ctx.Deadline(); ok {
			wait = max(time.Until(deadline), time.Millisecond)
		}
		var lease struct {
			Secret string `json:"secret"`
		}
		err := agent.post(name+"/acquire", wait, map[string]any{"wait_ms": wait.Milliseconds(), "token": true}, &lease)
		return held{
			unlock: func() error { return agent.post(name+"/release", v.ttl, lease, new(any)) },
			renew:  func() error { return agent.post(name+"/renew", v.ttl/renewalsPerTTL, lease, new(any)) },
		}, err
	}, nil
}

// A plainAgent is the HTTP API of one agent.
type plainAgent struct {
	url    string
	client *http.Client
}

// post makes a call that the agent should answer within the given time.
func (a plainAgent) post(path string, within time.Duration, body, result any) error {
	ctx, cancel := context.WithTimeout(context.Background(), within+500*time.Millisecond)
	defer cancel()
	text, _ := json.Marshal(body) // Plain fields cannot fail to encode.
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, a.url+path, bytes.NewReader(text))
	if err != nil {
		return err
	}
	response, err := a.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if text, err = io.ReadAll(response.Body); err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", response.Status, text)
	}
	return json.Unmarshal(text, result)
}
