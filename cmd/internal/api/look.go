package api

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/logfield"
)

const (
	lookTime  = 2 * time.Second // for what the members say
	forceTime = 2 * lookTime    // to find the hold, and to end it
)

// inspect asks all members, and sums up what they are.
func (s *Server) inspect(ctx context.Context) (Snapshot, error) {
	snapshot, err := s.cfg.Node.Inspect(ctx)
	snapshot.summarize()
	return snapshot, err
}

// lookLimit reads the query's limit of locks.
func lookLimit(query url.Values) (int, error) {
	text := query.Get("limit")
	if text == "" {
		return DefaultLocks, nil
	}
	limit, err := strconv.Atoi(text)
	if err != nil || limit < 1 || limit > MaxLocks {
		return 0, badRequest("limit is %.20q: give 1 to %d", text, MaxLocks)
	}
	return limit, nil
}

// cut keeps the first locks of those that have match in their name, and counts these. The
// list that it was given stays as it is: others are given it, too.
func (s *Snapshot) cut(limit int, match string) {
	if match != "" {
		matching := []Lock{}
		for i := range s.Locks {
			if strings.Contains(s.Locks[i].Name, match) {
				matching = append(matching, s.Locks[i])
			}
		}
		s.Locks = matching
	}
	s.Total, s.Incomplete = len(s.Locks), s.Truncated
	if len(s.Locks) > limit {
		s.Locks, s.Truncated = s.Locks[:limit], true
	}
}

// looking answers with what look returns in lookTime.
func looking(look func(ctx context.Context, query url.Values) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), lookTime)
		defer cancel()
		found, err := look(ctx, r.URL.Query())
		if err != nil {
			writeError(w, err)
			return
		}
		writeJSON(w, http.StatusOK, found)
	}
}

// locks answers GET /v1/locks.
func (s *Server) locks(ctx context.Context, query url.Values) (any, error) {
	limit, err := lookLimit(query)
	if err != nil {
		return nil, err
	}
	if name := query.Get("name"); name != "" {
		lock, err := s.cfg.Node.InspectLock(ctx, name)
		return Locks{Version: Version, Node: s.cfg.Node.Status().Name, Locks: []Lock{lock}, Silent: lock.Missing, NoQuorum: !lock.Obtainable}, err
	}
	all, err := s.inspect(ctx)
	all.Locks = slices.DeleteFunc(slices.Clone(all.Locks), func(l Lock) bool { return !strings.HasPrefix(l.Name, query.Get("prefix")) })
	all.cut(limit, "")
	return Locks{Version: Version, Node: all.Node, Locks: all.Locks, Truncated: all.Truncated, Silent: all.Silent, NoQuorum: all.NoQuorum}, err
}

// oneLock answers GET /v1/locks/{name}.
func (s *Server) oneLock(w http.ResponseWriter, r *http.Request) {
	looking(func(ctx context.Context, _ url.Values) (any, error) {
		name, ok := lockName(r, "")
		if !ok {
			return nil, errBadPath()
		}
		lock, err := s.cfg.Node.InspectLock(ctx, name)
		return LockAnswer{Version: Version, Node: s.cfg.Node.Status().Name, Lock: lock}, err
	})(w, r)
}

// members answers GET /v1/members.
func (s *Server) members(ctx context.Context, _ url.Values) (any, error) {
	all, err := s.inspect(ctx)
	return Members{Version: Version, Node: all.Node, Health: all.Health, Summary: all.Summary, Members: all.Members, Lists: all.Lists, Silent: all.Silent}, err
}

// events answers GET /v1/events.
func (s *Server) events(_ context.Context, query url.Values) (any, error) {
	limit, err := lookLimit(query)
	events := s.cfg.Events()
	return Events{
		Version: Version, Node: s.cfg.Node.Status().Name, Events: events[:min(limit, len(events))], Total: len(events),
	}, err
}

// snapshot answers GET /v1/snapshot.
func (s *Server) snapshot(ctx context.Context, query url.Values) (any, error) {
	limit, err := lookLimit(query)
	if err != nil {
		return nil, err
	}
	lock := query.Get("lock")
	all, err := s.look(ctx, lock)
	one := all[lock]
	one.cut(limit, query.Get("match"))
	return one, err
}

// tree answers GET /v1/tree.
func (s *Server) tree(ctx context.Context, query url.Values) (any, error) {
	lock := query.Get("lock")
	all, err := s.look(ctx, lock)
	tree := Tree{Version: Version, Node: all[lock].Node, Lock: lock, Members: all[lock].Tree, Silent: all[lock].Silent}
	if len(tree.Members) > 0 {
		tree.Root = tree.Members[0].Name
	}
	return tree, err
}

// look asks all members, and for each lock that is named. It returns a snapshot for each name;
// that of the empty one has the tree of no lock, and nothing of it is on a path. An error about
// one lock comes beside the snapshots, which have all else.
func (s *Server) look(ctx context.Context, names ...string) (map[string]Snapshot, error) {
	locks, errs := make([]*Lock, len(names)), make([]error, len(names))
	var wg sync.WaitGroup
	for i, name := range names {
		if name == "" {
			continue
		}
		wg.Go(func() {
			lock, err := s.cfg.Node.InspectLock(ctx, name)
			if errs[i] = err; err == nil {
				locks[i] = &lock
			}
		})
	}
	all, err := s.inspect(ctx)
	wg.Wait()
	lockErr := cmp.Or(errs...) // it says what is wrong with a name
	if err != nil {
		return nil, cmp.Or(lockErr, err)
	}
	snapshots := make(map[string]Snapshot, len(names))
	for i, name := range names {
		one := all
		one.Lock = locks[i]
		one.Tree = treeOf(s.cfg.Node.Tree(name), &one)
		snapshots[name] = one
	}
	return snapshots, lockErr
}

// treeOf marks the places of a tree by what a snapshot says.
func treeOf(places []TreeMember, s *Snapshot) []TreeMember {
	states := make(map[string]string, len(s.Members))
	for i := range s.Members {
		states[s.Members[i].Name] = s.Members[i].State()
	}
	onPath := make(map[string]bool)
	if s.Lock != nil {
		for _, name := range s.Lock.Path {
			onPath[name] = true
		}
	}
	for i := range places {
		places[i].State, places[i].OnPath = states[places[i].Name], onPath[places[i].Name]
	}
	return places
}

// State says in one word whether the member can grant, for people.
func (m *Member) State() string {
	switch {
	case m.Left:
		return StateLeft
	case m.Quarantined, m.Starting:
		return StateStarting
	case m.Up:
		return StateUp
	}
	return StateDown
}

func (f *Force) validate() error {
	if f.Who == "" {
		return badRequest(`send {"who": "..."} with your name and the reason`)
	}
	return nil
}

func (*Force) fields() string { return "who, hold" }

// force answers POST /v1/locks/{name}/force.
func (s *Server) force(w http.ResponseWriter, r *http.Request, name string) {
	var wish Force
	if err := readBody(w, r, &wish); err != nil {
		writeError(w, err)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), forceTime)
	defer cancel()
	forced, err := s.cfg.Node.Force(ctx, name, wish.Who, wish.Hold)
	outcome := "ended"
	if err != nil {
		outcome = ErrorOf(err).Message
		forced.ID = wish.Hold[:max(0, strings.LastIndexByte(wish.Hold, '.'))]
	}
	s.cfg.Log.WithFields(logrus.Fields{
		logfield.Audit: true, logfield.Lock: name, logfield.Holder: forced.Node, logfield.ID: forced.ID,
		logfield.Hold: cmp.Or(forced.Hold, wish.Hold), logfield.Who: wish.Who, logfield.From: r.RemoteAddr,
		logfield.Outcome: outcome,
	}).Warn("an operator asked to end a hold by force")
	if err != nil {
		writeError(w, err)
		return
	}
	forced.Version = Version
	writeJSON(w, http.StatusOK, forced)
}

// WhyNot says in one sentence why nobody can lock it; empty when somebody can.
func (l *Lock) WhyNot() string {
	if l.Obtainable {
		return ""
	}
	text := fmt.Sprintf("cannot be locked: %s %s missing", strings.Join(l.Missing, ", "), verb(len(l.Missing), "is", "are"))
	if n := len(l.Enough); 0 < n && n < len(l.Missing) {
		text += fmt.Sprintf("; it is enough if %s %s back", strings.Join(l.Enough, " and "), verb(n, "comes", "come"))
	}
	return text
}
