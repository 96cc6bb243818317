package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/transport/x/durable"
)

func newInstallCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "install DIR",
		Short:   "Copy this program into a directory, such as the volume of a pod",
		Example: "  dmutex install /opt/dmutex",
		Args:    usageArgs(cobra.ExactArgs(1)),
		RunE: func(_ *cobra.Command, args []string) error {
			dir := args[0]
			if err := install(dir); err != nil {
				return fmt.Errorf("cannot copy the program into %s, which must be a writable directory: %w", dir, err)
			}
			return nil
		},
	}
}

// install copies the running program into dir. It renames a complete copy into place, because the
// previous copy may be running.
func install(dir string) error {
	path, err := os.Executable()
	if err != nil {
		return err
	}
	program, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = program.Close() }() // The file was only read.
	temporary, err := os.CreateTemp(dir, ".dmutex-*")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temporary.Name())
	_, err = io.Copy(temporary, program)
	if err := errors.Join(err, temporary.Chmod(0o755), temporary.Sync(), temporary.Close()); err != nil {
		return err
	}
	return durable.Rename(temporary.Name(), filepath.Join(dir, "dmutex"))
}
