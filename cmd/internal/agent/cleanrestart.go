package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/transport/mtls"
)

// restartCheckTime limits checkCleanRestart, which may have to wait for a disk or a name server.
const restartCheckTime = time.Second

// changedSettingError names a setting whose change rules out a clean restart.
type changedSettingError string

func (e changedSettingError) Error() string {
	return fmt.Sprintf("the setting %q has changed", string(e))
}

// uncleanReason describes an error of checkCleanRestart for the other nodes. It omits the details of
// invalid settings, which may quote a file.
func uncleanReason(err error) string {
	if changed, ok := errors.AsType[changedSettingError](err); ok {
		return "it ended its leases because " + changed.Error()
	}
	return "it ended its leases because its new settings were invalid"
}

// checkCleanRestart returns an error if an agent that starts with the present files could not
// resume the leases of this one. It returns nil if it cannot tell in time.
func (c *config) checkCleanRestart(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, restartCheckTime)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- c.compareWithFiles(ctx) }()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return nil
	}
}

// compareWithFiles implements checkCleanRestart. It reads no pipe, whose content is for the next
// agent.
func (c *config) compareWithFiles(ctx context.Context) error {
	if checkRegular(c.options.File) != nil {
		return nil
	}
	next, err := read(c.options)
	if err != nil {
		return err
	}
	files := append(mtls.Files(next.keysDir), next.tokenFile, next.apiCertFile, next.apiKeyFile)
	if checkRegular(files...) == nil {
		if err := next.complete(ctx); err != nil {
			return err
		}
	}
	if setting := c.settingAgainstRestart(next); setting != "" {
		return changedSettingError(setting)
	}
	return nil
}

// settingAgainstRestart returns a setting with which the next agent would reject the checkpoint of
// this one, or would be unreachable for its callers or its peers. It returns an empty string if
// there is none.
func (c *config) settingAgainstRestart(next *config) string {
	for _, setting := range []string{"ttl", "max-clock-drift", "cluster"} {
		if c.differs(next, setting) {
			return setting
		}
	}
	knowsRole := next.keysDir == "" || next.sources["client"] != "" // Otherwise the unread credentials set it.
	// The file may now state the name or the directory that this agent has derived by itself.
	switch n := &next.node; {
	case knowsRole && next.isClient() != c.isClient():
		return "client"
	case n.Name != "" && n.Name != c.node.Name && c.node.StateDir != "": // Only a directory keeps a suffix.
		return "name"
	case n.StateDir != "" && filepath.Clean(n.StateDir) != filepath.Clean(c.node.StateDir):
		return "state"
	case !c.keepsCallers(next):
		return "api"
	case next.tokenFile != "" && c.tokenFile == "" && c.tokens == nil:
		return TokenFileFlag
	case (next.apiCertFile == "") != (c.apiCertFile == ""):
		return certFileFlag
	case (next.keysDir == "") != (c.keysDir == ""):
		return "keys"
	}
	return ""
}

// keepsCallers reports whether the API of the next agent accepts the holders of this one.
func (c *config) keepsCallers(next *config) bool {
	now, later := c.endpoints, next.endpoints
	servesLocks := func(e access.Endpoints) bool {
		onlyShowsStatus := e.Socket != "" && c.tokens == nil
		return e.Port != "" && !onlyShowsStatus
	}
	switch {
	case now.Socket != "" && now.Socket != later.Socket:
		return false
	case servesLocks(now):
		return servesLocks(later) && includesAddress(later.Port, now.Port)
	}
	return true
}

// includesAddress reports whether a listener on the address wide accepts the callers of narrow.
func includesAddress(wide, narrow string) bool {
	host, port, _ := net.SplitHostPort(wide) // An invalid address has no port.
	_, narrowPort, _ := net.SplitHostPort(narrow)
	widens := port == narrowPort && isWildcard(host)
	return wide == narrow || widens
}
