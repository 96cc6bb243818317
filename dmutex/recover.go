package dmutex

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node/membership"
	"github.com/treequorum/dmutex/transport/advice"
)

// Recover makes a stopped member the only voter of its cluster. Use it on one surviving member, and
// only if half or more of the voters have lost their state directories for good. When the member
// starts again, it grants locks alone, and adds the running nodes among its Peers as voters.
// Fencing tokens continue from a much higher value.
//
// Recover is outside the guarantees. If the lost voters are in fact running, for example behind a
// partition, a lock can have two holders.
//
// The argument cfg is the Config with which the member runs. Recover locks the state directory, and
// calls confirm once with the voters that the member knew last. It changes the state only if
// confirm returns true. It waits for the disk, and does not use the network. On Linux, the files
// keep the owner of the directory if root calls Recover.
//
// Recover returns an error if cfg is invalid, if a node is running with the directory, if the
// directory holds no configuration or cannot be written, or if confirm returns false.
func Recover(cfg Config, confirm func(status.Membership) bool) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	if cfg.StateDir == "" || cfg.Client || cfg.Standalone {
		return inField("StateDir", errors.New("only a member with a state directory can recover a cluster: "+
			"use the settings of such a member"))
	}
	disk := cfg.disk()
	errEmpty := fmt.Errorf("%s holds no configuration of a cluster: "+
		"recover on a member that has kept its state directory", disk.Path(""))
	if _, err := disk.Stat(statedir.StateFile); errors.Is(err, fs.ErrNotExist) { // Open would create the directory.
		return inField("StateDir", errEmpty)
	}
	store, err := statedir.Open(disk, cfg.Name)
	if err != nil {
		return inField("StateDir", err)
	}
	defer store.Close()
	if dir, ok := disk.(statedir.OS); ok {
		defer dir.RestoreOwner()
	}
	if !store.State.Membership.Configuration.Committed() {
		return inField("StateDir", errEmpty)
	}
	hooks := cfg.hooks.WithDefaults()
	state := store.State
	random := hooks.Seed
	if store.Origin == statedir.Copied { // A copy is a new member, but it knows the cluster and its tokens.
		state.Membership.Directory = random
	}
	recovered, err := state.Recover(cfg.Name, hooks.Wall().UnixNano(), random)
	if err != nil {
		return inField("StateDir", err)
	}
	if !confirm(storedMembership(&store.State.Membership, cfg.Name)) {
		return errors.New("dmutex: the recovery was not confirmed, so nothing has changed")
	}
	// The checkpoint holds grants under the previous configuration, so it is removed first.
	if _, err := statedir.Take(disk, checkpointFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return inField("StateDir", advice.Add(err))
	}
	return inField("StateDir", store.Write(&recovered))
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
