package dmutex

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node/membership"
	"github.com/treequorum/dmutex/node/value"
	"github.com/treequorum/dmutex/transport/x/advice"
)

// Recover makes a stopped member the only voter of its cluster. Use it on one surviving member, and
// only if half or more of the voters have lost their state directories for good. When the member
// starts again, it grants locks alone, and adds the running nodes among its Peers as voters.
// Fencing tokens continue from a much higher value.
//
// Recover is outside the guarantees. If the lost voters are in fact running, for example behind a
// partition, a lock can have two holders.
//
// The argument cfg is the Config with which the member runs. Its state directory may be a copy,
// such as a backup. Recover locks the directory, and calls confirm once with what the member knows.
// It changes the state only if confirm returns true. It waits for the disk, and does not use the
// network. On Linux, the files keep the owner of the directory if root calls Recover.
//
// Recover returns an error if cfg is invalid, if a node is running with the directory, if the
// directory holds no configuration or cannot be written, or if confirm returns false. It also
// refuses a member that has joined the cluster but has not copied its values, unless the Peers list
// no other voter.
func Recover(cfg Config, confirm func(status.Recovery) bool) error {
	cfg, _, err := cfg.validated()
	if err != nil {
		return err
	}
	if cfg.StateDir == "" || cfg.Role != RoleMember {
		return inField("StateDir", errors.New("only a member with a state directory can recover a cluster: "+
			"use the settings of such a member"))
	}
	*cfg.inputs() = cfg.inputs().WithDefaults()
	disk := cfg.disk()
	errEmpty := fmt.Errorf("%s holds no configuration of a cluster: "+
		"recover on a member that has kept its state directory, or copy a backup into this one", disk.Path(""))
	if _, err := disk.Stat(statedir.StateFile); errors.Is(err, fs.ErrNotExist) { // Open would create the directory.
		return inField("StateDir", errEmpty)
	}
	store, err := statedir.Open(disk, cfg.Name)
	if err != nil {
		return inField("StateDir", err)
	}
	defer store.Close()
	defer func() { _ = disk.RestoreOwner() }() // A node that cannot read its files says so.
	if !store.State.Membership.Configuration.Committed() {
		return inField("StateDir", errEmpty)
	}
	found := cfg.describeRecovery(store)
	if err := cfg.checkSurvivor(&found, store.State.Contact); err != nil {
		return inField("StateDir", err)
	}
	if !confirm(found) {
		return errors.New("dmutex: the recovery was not confirmed, so nothing has changed")
	}
	return inField("StateDir", cfg.writeRecovery(store))
}

// describeRecovery returns what a state directory with a committed configuration contains.
func (c *Config) describeRecovery(store *statedir.Store) status.Recovery {
	r := status.Recovery{
		Membership: storedMembership(&store.State.Membership, c.Name),
		CaughtUp:   wallTime(store.Values.CaughtUp),
		SetAside:   statedir.SetAsideLogs(store.Disk),
	}
	now := c.inputs().Wall().UnixNano()
	for _, record := range store.Values.Records {
		expired := record.Expires != 0 && record.Expires <= now
		switch {
		case record.Data == "" || expired:
		case record.Space == value.SpaceJob:
			r.Jobs++
		default:
			r.Values++
		}
	}
	return r
}

// checkSurvivor returns an error if the member lacks the values, and another voter among its peers
// may have them. The contact is that of node.PersistentState.
func (c *Config) checkSurvivor(found *status.Recovery, contact string) error {
	founder := found.Membership.Role == status.RoleVoter && contact == ""
	peers, _ := c.members()
	others := slices.DeleteFunc(slices.Clone(found.Membership.Voters), func(name string) bool {
		return name == c.Name || !slices.Contains(peers, name)
	})
	if !found.CaughtUp.IsZero() || founder || len(others) == 0 {
		return nil
	}
	remedy := "recover on a member that has them"
	if slices.Contains(others, contact) {
		remedy += ", such as " + contact
	}
	if found.SetAside != nil {
		remedy += ", or restore " + strings.Join(found.SetAside, " or ") + " as docs/operating/BACKUP.md describes"
	}
	return fmt.Errorf("%s has not copied the cluster's values and jobs, so a recovery would lose them: %s; "+
		"if no copy exists, list only %[1]s in the peers", c.Name, remedy)
}

// writeRecovery makes the member the only voter.
func (c *Config) writeRecovery(store *statedir.Store) error {
	state := store.State
	random := c.inputs().Seed
	if store.Origin == statedir.Copied { // A copy is a new member, but it knows the cluster and its tokens.
		state.Membership.Directory = random
	}
	recovered, err := state.Recover(c.Name, c.inputs().Wall().UnixNano(), random)
	if err != nil {
		return err
	}
	// The checkpoint holds grants under the previous configuration, so it is removed first.
	if _, err := statedir.Take(store.Disk, checkpointFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return advice.Add(err)
	}
	// A program that copies files does not sync them.
	if err := store.Log.Rewrite(&store.Values); err != nil {
		return err
	}
	return store.Write(&recovered)
}

// storedMembership describes the configuration in the state of the named member.
func storedMembership(state *membership.State, name string) status.Membership {
	c := state.Configuration
	m := membership.Status{Cluster: c.Cluster, Version: c.Version, Role: membership.RoleLearner, Voters: c.Names()}
	if c.Has(membership.Voter{Name: name, Directory: state.Directory}) {
		m.Role = membership.RoleVoter
	}
	return membershipStatus(&m, false)
}
