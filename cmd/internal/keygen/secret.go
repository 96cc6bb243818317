package keygen

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/treequorum/dmutex/transport/mtls"
)

// These are the subdirectories that [MakeSecrets] creates. Each is valid for an agent's --keys.
const (
	MemberDir = "member"
	ClientDir = "client"
)

// Secrets describes the files that [MakeSecrets] has created or found.
type Secrets struct {
	MemberFile, ClientFile string
	Created                bool // whether the members' secret is new
	Fingerprints           []string
}

// MakeSecrets creates the members' secret below dir unless it exists. It then writes the clients'
// secret, with one line for each line of the members' secret.
func MakeSecrets(dir string) (*Secrets, error) {
	made := &Secrets{
		MemberFile: filepath.Join(dir, MemberDir, mtls.SecretFile),
		ClientFile: filepath.Join(dir, ClientDir, mtls.SecretFile),
	}
	for _, sub := range []string{MemberDir, ClientDir} {
		if err := os.MkdirAll(filepath.Join(dir, sub), modeDir); err != nil {
			return nil, fmt.Errorf("cannot create the directory: %w", err)
		}
	}
	if _, err := os.Lstat(made.MemberFile); errors.Is(err, fs.ErrNotExist) {
		if err := createMemberSecret(made); err != nil {
			return nil, err
		}
	}
	text, err := mtls.ReadPrivateFile(made.MemberFile)
	if err != nil {
		return nil, err
	}
	secrets, err := mtls.ParseSecrets(string(text))
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s: %w", made.MemberFile, err)
	case secrets.OnlyClients():
		return nil, fmt.Errorf("%s has the clients' secret: copy the members' secret there", made.MemberFile)
	}
	made.Fingerprints = secrets.Fingerprints()
	return made, replace(made.ClientFile, []byte(secrets.ClientText()), modeSecret)
}

// createMemberSecret refuses to orphan a clients' secret, which may belong to a running cluster.
func createMemberSecret(made *Secrets) error {
	if _, err := os.Lstat(made.ClientFile); err == nil {
		return fmt.Errorf("%s exists, but %s is missing: "+
			"copy it from a member, or use another directory for a new secret", made.ClientFile, made.MemberFile)
	}
	made.Created = true
	return writeNew(made.MemberFile, []byte(NewSecret()+"\n"), modeSecret)
}
