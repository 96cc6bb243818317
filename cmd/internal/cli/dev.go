package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
)

// devState makes the state folder of --dev, where the next agent at this address learns that commands may
// still be running. It is the same from a terminal and from cron, with a home or without. An agent whose port
// is left to chance has no next one, and no folder.
func devState(address string) (string, error) {
	addr, err := net.ResolveTCPAddr("tcp", address)
	if err != nil || addr.Port == 0 {
		return "", nil //nolint:nilerr // listening says what is wrong with the address
	}
	dir := filepath.Join(os.TempDir(), fmt.Sprintf("dmutex-dev-%d-%s", os.Geteuid(), strings.ReplaceAll(addr.String(), ":", "-")))
	if errors.Is(os.Mkdir(dir, 0o700), fs.ErrExist) && !isOwnFolder(dir) { // the node warns of other faults
		return "", fmt.Errorf("%s is not a folder of this user: remove it, or set TMPDIR", dir)
	}
	return dir, nil
}
