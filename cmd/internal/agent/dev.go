package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/treequorum/dmutex/dmutex/x/api/access"
)

// devName is the name of the only member of a --dev cluster.
const devName = "dev"

// devStateDir creates the state directory of --dev. From that directory, the next agent at the same
// API address learns that commands may still be running under locks. The path does not depend on
// the home directory, so that it is the same from a terminal and from cron. An agent on a random
// port gets a temporary directory, because no later agent takes over its address.
func devStateDir(api access.Endpoints) (dir string, temporary bool, err error) {
	address := api.Socket
	if address == "" {
		port, err := net.ResolveTCPAddr("tcp", api.Port)
		if err != nil || port.Port == 0 {
			dir, err = os.MkdirTemp("", "dmutex-dev-") // An invalid address is reported when the agent listens on it.
			return dir, true, err
		}
		address = port.String()
	}
	name := fmt.Sprintf("dmutex-dev-%d-%s", os.Geteuid(), strings.NewReplacer(":", "-", "/", "_").Replace(address))
	dir = filepath.Join(os.TempDir(), name)
	if errors.Is(os.Mkdir(dir, 0o700), fs.ErrExist) && !isOwnDir(dir) { // The node reports other errors.
		return "", false, fmt.Errorf("%s is not a directory of this user: remove it, or set TMPDIR", dir)
	}
	return dir, false, nil
}
