package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/treequorum/dmutex/dmutex"
)

const (
	// electionName is the name of the lock for which the servers campaign.
	electionName = "leader"
	// pollInterval is the time between two checks of whether an election is under way.
	pollInterval = 500 * time.Millisecond
)

// dmutexCase returns a cluster of processes that each embed a member, and use TLS.
func (l *lab) dmutexCase(column string, ttl time.Duration, a activity) *trafficCase {
	addrs := l.freeAddrs(trafficServers)
	secret := rand.Text() + rand.Text()
	c := &trafficCase{column: column, ttl: ttl, activity: a}
	for i := range addrs {
		server := []string{"", "embedded", strconv.Itoa(i), ttl.String(), secret, string(a)}
		c.servers = append(c.servers, append(server, addrs...))
	}
	c.begin = func(ctx context.Context) error {
		cfg := dmutexConfig(rand.Text(), view{addrs: addrs, ttl: ttl})
		cfg.Role = dmutex.RoleClient
		cfg.Credentials = dmutex.Secret(secret)
		if err := sleep(ctx, startupWait(ttl)); err != nil {
			return err
		}
		node, err := dmutex.Start(cfg)
		if err != nil {
			return err
		}
		return errors.Join(beginDmutex(ctx, node, a), node.Close(ctx))
	}
	return c
}

// beginDmutex uses a client to store the values, or to wait until all members campaign.
func beginDmutex(ctx context.Context, node *dmutex.Node, a activity) error {
	if err := node.WaitReady(ctx); err != nil || a == activityIdle {
		return err
	}
	if a == activityValues {
		return storeValues(ctx, dmutexUpdater(node))
	}
	for {
		lock, err := node.Mutex(electionName).Inspect(ctx)
		if err != nil || lock.Waiting == trafficServers-1 {
			return err
		}
		if err := sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
}

func storeValues(ctx context.Context, update updater) error {
	const callers = 50
	return together(ctx, callers, func(ctx context.Context, _ int) error {
		for range storedValues / callers {
			if _, err := update(ctx, newName()); err != nil {
				return err
			}
		}
		return nil
	})
}

// runEmbedded is the main function of a server of dmutexCase.
func runEmbedded(ctx context.Context, name, ttl, secret string, a activity, addrs []string) error {
	node, err := startMember(ctx, name, ttl, dmutex.Secret(secret), addrs)
	if err != nil {
		return err
	}
	if a == activityElection {
		return campaignDmutex(ctx, node, name == "0")
	}
	return awaitEnd(ctx, node)
}

// campaignDmutex watches the lock and campaigns for it. Unless it is first, it waits until it has
// seen a leader. It fails if the leader changes, because the rows would then mix the roles.
func campaignDmutex(ctx context.Context, node *dmutex.Node, first bool) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	mutex := node.Mutex(electionName)
	led, sawLeader := context.WithCancel(ctx)
	defer sawLeader()
	go func() {
		var last error
		for holders, err := range mutex.Watch(ctx) {
			last = err
			if len(holders) > 0 {
				sawLeader()
			}
		}
		fail(errors.Join(errors.New("the watch has ended"), last))
	}()
	if !first {
		<-led.Done()
	}
	err := mutex.Lead(ctx, func(term context.Context, _ *dmutex.Lease) error {
		if first {
			<-term.Done()
		}
		fail(errors.New("the leader has changed"))
		return nil
	})
	return errors.Join(context.Cause(ctx), err)
}

// etcdCase returns a cluster of etcd with TLS between the servers, and with server 0 as the leader
// of Raft.
func (l *lab) etcdCase(a activity) *trafficCase {
	addrs := l.freeAddrs(trafficServers)
	peers := urls("https", l.freeAddrs(trafficServers))
	c := &trafficCase{column: titleEtcd, ttl: sitesTTL, activity: a}
	// A client is on the host of its server. The servers open a new connection for each health probe.
	c.meter = meter{uncounted: addrs, lastingOnly: true}
	for i, addr := range addrs {
		server := append(etcdServer(i, addr, peers[i], peers), "--peer-auto-tls")
		c.servers = append(c.servers, append(server, etcdSiteTimeouts()...))
	}
	c.begin = func(ctx context.Context) error {
		if err := sleep(ctx, startupWait(c.ttl)); err != nil { // Raft elects a leader meanwhile.
			return err
		}
		if err := moveEtcdLeader(ctx, addrs, 0); err != nil {
			return fmt.Errorf("move the leader: %w", err)
		}
		return l.beginEtcd(ctx, addrs, a)
	}
	return c
}

// beginEtcd stores the values, or starts one candidate at each server.
func (l *lab) beginEtcd(ctx context.Context, addrs []string, a activity) error {
	switch a {
	case activityValues:
		update, err := dialEtcdUpdater(view{local: addrs[0]})
		if err != nil {
			return err
		}
		return storeValues(ctx, update)
	case activityElection:
		return together(ctx, len(addrs), func(_ context.Context, i int) error { return l.campaignEtcd(ctx, addrs[i]) })
	default:
		return nil
	}
}

// campaignEtcd starts a candidate that also observes the election until ctx ends. The run fails if
// the candidate loses its session before that.
func (l *lab) campaignEtcd(ctx context.Context, addr string) error {
	conn, err := connectEtcd(view{local: addr})
	if err != nil {
		return err
	}
	ttl := concurrency.WithTTL(int(sitesTTL.Seconds()))
	session, err := concurrency.NewSession(conn, concurrency.WithContext(ctx), ttl)
	if err != nil {
		return errors.Join(err, conn.Close())
	}
	go func() {
		defer func() { _ = conn.Close() }() // The measurement has ended by then.
		election := concurrency.NewElection(session, electionName)
		election.Observe(ctx) // The leader never changes, so its first result can stay unread.
		err := election.Campaign(ctx, addr)
		if err == nil {
			<-session.Done()
			err = concurrency.ErrSessionExpired
		}
		if ctx.Err() == nil {
			l.fail(fmt.Errorf("%s: a candidate has failed: %w", titleEtcd, err))
		}
	}()
	return nil
}
