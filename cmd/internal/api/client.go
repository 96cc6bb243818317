package api

import "github.com/treequorum/dmutex/dmutex/client"

// Client adds the status calls to a client of an agent.
type Client struct{ *client.Client }

// NewClient returns a client of the agent that cfg names.
func NewClient(cfg client.Config) *Client { return &Client{client.New(cfg)} }
