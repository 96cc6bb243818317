package api

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/logfield"
)

// ticketOf is the name under which the node knows a caller that can come back after a restart;
// empty for all others. It is written to a file, so it must not give the secret away.
func ticketOf(name string, hello Hello) string {
	if hello.Secret == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(name + "\x00" + hello.Secret))
	return hex.EncodeToString(sum[:])
}

// note is what the next agent must know of a hold. That may be another version: add fields,
// and change none.
type note struct {
	Group

	PID          int           `json:"pid,omitempty"`
	PIDStart     uint64        `json:"pid_start,omitempty"`
	InitStart    uint64        `json:"init_start,omitempty"` // of process 1: in another container these ids are other processes
	Watched      bool          `json:"watched,omitempty"`
	Disconnected bool          `json:"disconnected,omitempty"`
	Began        time.Duration `json:"began_ns,omitempty"`
}

// leaveNote adds the caller to n, and has it written with the lease if the agent stops.
func (s *session) leaveNote(lease Lease, n note) {
	if s.resumable {
		n.PID, n.PIDStart, n.InitStart, n.Watched = s.hello.PID, s.hello.PIDStart, s.cfg.Processes.StartTime(1), s.watched
		text, _ := json.Marshal(n) // of plain fields: it cannot fail
		lease.SetNote(text)
	}
}

func (h *hold) updateNote() {
	h.leaveNote(h.lease, note{Group: h.group, Disconnected: h.disconnected, Began: h.began})
}

// readNotes returns the notes of the former agent by ticket.
func readNotes(node Node, processes Processes) map[string]note {
	notes := map[string]note{}
	for _, u := range node.Unclaimed() {
		var n note
		if json.Unmarshal(u.Note, &n) == nil {
			n.Watched = n.Watched && n.InitStart == processes.StartTime(1)
			notes[u.Ticket] = n
		}
	}
	return notes
}

// interrupted reports whether err only says that the agent stops, so that the caller is to
// repeat its wish to the next one.
func (s *session) interrupted(err error) bool {
	return s.resumable && errors.Is(err, dmutex.ErrClosed)
}

// suspended reports whether a lease is left to the next agent.
func suspended(lease Lease) bool {
	return errors.Is(context.Cause(lease.Context()), dmutex.ErrSuspended)
}

// claim returns the lease that the former agent has left for a caller.
func (s *Server) claim(ctx context.Context, name, ticket string) (Lease, error) {
	if ticket == "" {
		return nil, badRequest("a claim needs the secret of its hold")
	}
	lease, err := s.cfg.Node.Claim(ctx, name, ticket)
	if err != nil && s.isClosing() {
		return nil, errClosing() // the caller may have just left this agent: it must ask the next
	}
	return lease, err
}

// resume serves a hold of the former agent to its end.
func (s *session) resume(lease Lease, n note) {
	h := newHold(s, lease)
	h.disconnected = s.out.broken
	if n.ID != 0 {
		h.group, h.began, h.watched = n.Group, n.Began, h.watched && n.Watched
	}
	h.keep()
}

// adoptOrphans takes over the holds whose callers will not come back, until none is unclaimed.
// Like any hold without a connection, each then lasts as long as its processes.
func (s *Server) adoptOrphans(ctx context.Context) {
	ticker := time.NewTicker(watchEvery)
	defer ticker.Stop()
	for {
		watched := slices.DeleteFunc(s.cfg.Node.Unclaimed(), func(u dmutex.Unclaimed) bool { return !s.notes[u.Ticket].Watched })
		if len(watched) == 0 {
			return
		}
		for _, u := range watched {
			if n := s.notes[u.Ticket]; n.Disconnected || !s.cfg.Processes.Alive(n.PID, n.PIDStart) {
				go s.adopt(ctx, u.Lock, u.Ticket)
			}
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

func (s *Server) adopt(ctx context.Context, name, ticket string) {
	if s.enter(true) != nil {
		return
	}
	defer s.leave()
	n, silent := s.notes[ticket], make(chan struct{})
	close(silent)
	session := &session{
		cfg: &s.cfg, log: s.cfg.Log.WithField(logfield.Lock, name), name: name, resumable: true,
		hello: Hello{PID: n.PID, PIDStart: n.PIDStart}, out: &lineWriter{broken: true}, inputEnded: silent, watched: true,
	}
	if lease, err := s.cfg.Node.Claim(ctx, name, ticket); err == nil {
		session.resume(lease, n)
	}
}
