package transport

import (
	"maps"
	"math"
	"slices"

	"github.com/treequorum/dmutex/node/membership"
)

// A membership message names nodes in three places: the peers, the voters and the addresses. Mostly
// these are the same nodes. They are encoded as one table that has each name once, so that the
// largest cluster fits one frame even with the longest names and addresses.

const (
	// maxRows allows the peers, the voters and the addresses to have no name in common. The
	// addresses include that of the sender.
	maxRows = 3*MaxMembers + 1
	// rowOverhead is the most that a row takes in addition to the text of its name and its address.
	rowOverhead = 17
	// maxTableBytes leaves room in a frame for the other fields, and for those of later versions.
	maxTableBytes = MaxFrame - 2<<10
)

// row is what a membership message says about one node.
type row struct {
	name, addr  string
	peer, voter bool
	directory   uint64 // The directory ID of a voter.
}

// membership visits the fields of a MsgMembership or a MsgMembershipReply.
func (c *coder) membership(message **membership.Message) {
	m := required(c, "membership message", message)
	if m == nil {
		return
	}
	var rows []row
	if c.enc != nil {
		rows = rowsOf(m)
	}
	num(c, "kind", &m.Kind, 1, math.MaxUint8) // A later version may add kinds.
	c.flag("ready", &m.Ready)
	c.ballot("ballot", &m.Ballot)
	c.ballot("accepted ballot", &m.Accepted)
	unsigned(c, "high-water mark", &m.HighWater)
	c.configuration(&m.Configuration)
	c.table(&rows)
	if c.enc == nil {
		addRows(m, rows)
	}
}

func (c *coder) ballot(field string, b *membership.Ballot) {
	unsigned(c, field, &b.Round)
	unsigned(c, field, &b.Proposer)
}

// configuration visits an optional configuration without its voters. An empty array stands for
// none.
func (c *coder) configuration(config **membership.Configuration) {
	outer := c.begin("configuration")
	if c.enc == nil && c.array.values > 0 {
		*config = new(membership.Configuration)
	}
	if v := *config; v != nil {
		unsigned(c, "configuration's cluster", &v.Cluster)
		unsigned(c, "configuration's version", &v.Version)
		unsigned(c, "configuration's high-water mark", &v.HighWater)
	}
	c.end(outer)
}

// table visits rows that are sorted by name.
func (c *coder) table(rows *[]row) {
	var previous string
	list(c, "table of nodes", rows, maxRows, func(r *row) {
		c.text("node", &r.name, 1, MaxNodeName)
		if r.name <= previous {
			c.fail("node", "is out of order or repeated")
		}
		previous = r.name
		c.text("node's address", &r.addr, 0, MaxAddr)
		c.flag("peer", &r.peer)
		c.flag("voter", &r.voter)
		unsigned(c, "voter's directory", &r.directory)
	})
}

// rowsOf returns the table for a message. Addresses are only hints, so it omits those that do not
// fit. That takes more than 128 distinct names, with names and addresses close to their limits.
func rowsOf(m *membership.Message) []row {
	byName := make(map[string]row)
	for name, addr := range m.Addrs {
		byName[name] = row{addr: addr}
	}
	for _, name := range m.Peers {
		r := byName[name]
		r.peer = true
		byName[name] = r
	}
	if m.Configuration != nil {
		for _, v := range m.Configuration.Voters {
			r := byName[v.Name]
			r.voter = true
			r.directory = v.Directory
			byName[v.Name] = r
		}
	}
	room := maxTableBytes
	for name := range byName {
		room -= len(name) + rowOverhead
	}
	var rows []row
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		r := byName[name]
		if len(r.addr) > room {
			r.addr = ""
		}
		r.name = name
		room -= len(r.addr)
		rows = append(rows, r)
	}
	return rows
}

// addRows fills in the peers, the voters and the addresses of a decoded message.
func addRows(m *membership.Message, rows []row) {
	for _, r := range rows {
		if r.addr != "" {
			if m.Addrs == nil {
				m.Addrs = make(map[string]string)
			}
			m.Addrs[r.name] = r.addr
		}
		if r.peer {
			m.Peers = append(m.Peers, r.name)
		}
		if r.voter && m.Configuration != nil {
			m.Configuration.Voters = append(m.Configuration.Voters,
				membership.Voter{Name: r.name, Directory: r.directory})
		}
	}
}
