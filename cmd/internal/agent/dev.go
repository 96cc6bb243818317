package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
)

// devName is the name of the only member of a --dev cluster.
const devName = "dev"

// devStateDir creates the state directory of --dev. From that directory, the next agent at the same
// API address learns that commands may still be running under locks. The path does not depend on
// the home directory, so that it is the same from a terminal and from cron. An agent on a random
// port gets a temporary directory, because no later agent takes over its address.
func devStateDir(address string) (dir string, temporary bool, err error) {
	addr, err := net.ResolveTCPAddr("tcp", address)
	if err != nil || addr.Port == 0 {
		dir, err = os.MkdirTemp("", "dmutex-dev-") // An invalid address is reported when the agent listens on it.
		return dir, true, err
	}
	name := fmt.Sprintf("dmutex-dev-%d-%s", os.Geteuid(), strings.ReplaceAll(addr.String(), ":", "-"))
	dir = filepath.Join(os.TempDir(), name)
	if errors.Is(os.Mkdir(dir, 0o700), fs.ErrExist) && !isOwnDir(dir) { // The node reports other errors.
		return "", false, fmt.Errorf("%s is not a directory of this user: remove it, or set TMPDIR", dir)
	}
	return dir, false, nil
}
