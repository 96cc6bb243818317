package geo

import (
	"time"

	"github.com/treequorum/dmutex/node"
)

// lock is what the checks know about one lock.
type lock struct {
	name   string
	holder *call            // The call that holds the lock, or nil.
	token  uint64           // The latest fencing token.
	slots  map[string]*lock // The slots of a semaphore by their internal names, or nil for a mutex.
}

// slot returns a slot of a semaphore, which is checked like a mutex.
func (l *lock) slot(name string) *lock {
	if l.slots[name] == nil {
		l.slots[name] = &lock{name: name}
	}
	return l.slots[name]
}

// call is one attempt to acquire a lock.
type call struct {
	id       node.CallID
	member   *member
	lock     *lock
	options  node.CallOptions
	began    time.Duration
	returned bool        // The call has failed, or it has the lock and any token that it wants.
	then     func(*call) // The caller's reaction when the call returns, or nil.
}

func (k *call) holds() bool { return k.lock.holder == k }

// start begins a call at a site.
func (c *cluster) start(site int, l *lock, options node.CallOptions, then func(*call)) *call {
	c.lastID++
	k := &call{id: c.lastID, member: c.members[site], lock: l, options: options, began: c.now, then: then}
	c.calls[k.id] = k
	c.step(k.member, func(now node.Instant) { k.member.core.Lock(now, k.id, l.name, options) })
	return k
}

// await advances the time until the call returns.
func (c *cluster) await(k *call) *call {
	c.runUntil(func() bool { return k.returned })
	return k
}

// unlock releases the lock if the call holds it.
func (c *cluster) unlock(k *call) {
	if k.holds() {
		k.lock.holder = nil
		delete(c.calls, k.id)
		c.step(k.member, func(now node.Instant) { k.member.core.Unlock(now, k.id) })
	}
}

// observe checks an event for mutual exclusion and rising tokens, and schedules the caller's
// reaction. It must not call the core, whose output is being read.
func (c *cluster) observe(e *node.Event) {
	k := c.calls[e.Call]
	if k == nil {
		return
	}
	if k.lock.slots != nil && e.Type == node.EventAcquired {
		k.lock = k.lock.slot(e.Lock)
	}
	switch l := k.lock; e.Type {
	case node.EventAcquired:
		if l.holder != nil {
			c.fail("lock %s has two holders", l.name)
		}
		l.holder = k
		if k.options.Token {
			requestToken := func(now node.Instant) {
				_ = k.member.core.RequestToken(now, k.id) // All members have state directories.
			}
			c.after(0, func() { c.step(k.member, requestToken) })
			return
		}
	case node.EventToken:
		if e.Token <= l.token {
			c.fail("the fencing token of lock %s went from %d to %d", l.name, l.token, e.Token)
		}
		l.token = e.Token
	case node.EventFailed:
		delete(c.calls, k.id)
		if !k.options.Try {
			c.fail("a call for lock %s failed (%s): choose a longer TTL", l.name, e.Failure)
		}
	case node.EventLost:
		c.fail("a lease on lock %s was lost (%s): choose a longer TTL", l.name, e.Loss)
	default:
		return
	}
	c.after(0, func() {
		k.returned = true
		if k.then != nil {
			k.then(k)
		}
	})
}
