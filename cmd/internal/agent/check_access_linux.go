package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/transport/x/advice"
)

// checkAccess returns an error unless this process may use the state directory and listen on the
// addresses.
func (c *config) checkAccess(addrs ...string) error {
	var errs []error
	if err := checkStateAccess(c.node.StateDir); err != nil {
		errs = append(errs, c.attribute(&dmutex.FieldError{Field: "StateDir", Err: err}))
	}
	for _, addr := range addrs {
		errs = append(errs, checkPort(addr))
	}
	return errors.Join(errs...)
}

// checkStateAccess returns an error unless this process can use or create a state directory.
func checkStateAccess(dir string) error {
	if dir == "" {
		return nil
	}
	err := mayAccess(dir, unix.R_OK|unix.W_OK|unix.X_OK)
	for parent := dir; errors.Is(err, fs.ErrNotExist) && parent != filepath.Dir(parent); {
		parent = filepath.Dir(parent)
		err = mayAccess(parent, unix.W_OK|unix.X_OK)
	}
	if err == nil {
		err = mayAccess(filepath.Join(dir, "state.json"), unix.R_OK)
	}
	if err == nil {
		err = mayAccess(filepath.Join(dir, "values.log"), unix.R_OK|unix.W_OK)
	}
	switch {
	case err == nil, errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, unix.EROFS):
		return fmt.Errorf("%s is read-only for the service: "+
			"use /var/lib/dmutex, or create the directory and add it to ReadWritePaths= in the unit", dir)
	}
	return fmt.Errorf("cannot use the state directory: %w", advice.Add(err))
}

// mayAccess returns an error unless this process may use a path in the given ways.
func mayAccess(path string, mode uint32) error {
	if err := unix.Faccessat(unix.AT_FDCWD, path, mode, unix.AT_EACCESS); err != nil {
		return &fs.PathError{Op: "access", Path: path, Err: err}
	}
	return nil
}

// checkPort returns an error if this process may not listen on a privileged port. It ignores other
// errors, because the running agent may have the address.
func checkPort(addr string) error {
	tcp, _ := net.ResolveTCPAddr("tcp", addr) // The other checks report an invalid address.
	if tcp == nil || tcp.Port == 0 || tcp.Port > 1023 {
		return nil
	}
	listener, err := net.ListenTCP("tcp", tcp)
	if errors.Is(err, fs.ErrPermission) {
		return advice.Add(err)
	}
	if err == nil {
		_ = listener.Close() // Nothing was accepted.
	}
	return nil
}
