package keygen

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/treequorum/dmutex/transport/mtls"
)

// identity returns the identity in the node's certificate.
func (n Node) identity(cluster string) mtls.Identity {
	role := mtls.RoleClient
	if n.Member {
		role = mtls.RoleMember
	}
	return mtls.Identity{Cluster: cluster, Role: role, Name: n.Name}
}

// nodesIn returns the nodes that have a subdirectory in dir. It skips a subdirectory whose name
// does not match its certificate, such as a backup.
func nodesIn(dir string) ([]Node, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("there are no certificates to renew: %w", err)
	}
	var nodes []Node
	for _, e := range entries {
		certs, err := readCerts(filepath.Join(dir, e.Name(), mtls.CertFile))
		switch {
		case !e.IsDir(), err == nil && certs == nil:
			continue
		case err != nil:
			return nil, err
		}
		id, err := mtls.IdentityOf(certs[0])
		if node := (Node{Member: id.Role == mtls.RoleMember, Name: id.Name}); err == nil && node.dirName() == e.Name() {
			nodes = append(nodes, node)
		}
	}
	return nodes, nil
}
