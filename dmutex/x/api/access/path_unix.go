//go:build linux || darwin

package access

import (
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// The path of a socket identifies the agent. This file checks that no other user can put a socket
// there. SystemDir is exempt, because root decides who may write to it.

// HasSockets reports whether the API can use Unix sockets on this operating system.
const HasSockets = true

// maxLinks limits the symbolic links on the way to a socket.
const maxLinks = 32

func mayCreateSystemDir() bool {
	return os.Geteuid() == 0 && unix.Access(filepath.Dir(SystemDir), unix.W_OK) == nil
}

// IsSystemDirForeign reports whether [SystemDir] belongs to another user than this one or root.
func IsSystemDirForeign() bool {
	dir, err := os.Stat(SystemDir)
	return err == nil && !isMineOrRoots(dir)
}

// entry is one name that the kernel looks up while it resolves a path.
type entry struct {
	path      string
	file, dir fs.FileInfo // The file that has the name, and the directory that contains the name.
}

// checkPath applies a check to each name on the way to a file, including the names to which
// symbolic links lead. It fails if the file does not exist.
func checkPath(path string, check func(entry) error) error {
	links := 0
	var resolve func(path string) (string, error)
	resolve = func(path string) (string, error) {
		dir, name := filepath.Split(path)
		if path == "/" || path == SystemDir || dir == SystemDir+"/" {
			return path, nil
		}
		dir, err := resolve(trimSlash(dir))
		if err != nil {
			return "", err
		}
		e, err := entryAt(filepath.Join(dir, name))
		if err == nil {
			err = check(e)
		}
		if err != nil || e.file.Mode()&fs.ModeSymlink == 0 {
			return e.path, err
		}
		links++
		if links > maxLinks {
			return "", &fs.PathError{Op: "resolve", Path: e.path, Err: syscall.ELOOP}
		}
		target, err := os.Readlink(e.path)
		if err != nil {
			return "", err
		}
		if !filepath.IsAbs(target) {
			target = dir + "/" + target
		}
		return resolve(target)
	}
	_, err := resolve(path)
	return err
}

// trimSlash removes the slash at the end of a directory's path. Unlike [filepath.Clean], it keeps
// the names before "..", which the kernel looks up too.
func trimSlash(dir string) string { return dir[:max(1, len(dir)-1)] }

func entryAt(path string) (e entry, err error) {
	e.path = path
	if e.dir, err = os.Stat(filepath.Dir(path)); err == nil {
		e.file, err = os.Lstat(path)
	}
	return e, err
}

// errUnsafePath returns the error about a path that another user controls.
func errUnsafePath(cause, remedy string) error {
	return fmt.Errorf("another user could pose as the agent, because %s: %s, or choose another path", cause, remedy)
}

// checkPublicDir fails if every user could have created or replaced an entry. It accepts that the
// agent's user owns a directory, so a caller can apply it.
func checkPublicDir(e entry) error {
	if err := checkSticky(filepath.Dir(e.path), e.dir); err != nil {
		return err
	}
	if isPublic(e.dir) && !isMineOrRoots(e.file) {
		return errUnsafePath(fmt.Sprintf("the user %d has created %s", statOf(e.file).Uid, e.path), "remove it")
	}
	return nil
}

// checkSticky fails if every user can replace the files in a directory.
func checkSticky(path string, dir fs.FileInfo) error {
	if isPublic(dir) && dir.Mode()&fs.ModeSticky == 0 {
		return errUnsafePath("all users can write to "+path, "change its mode")
	}
	return nil
}

func isPublic(dir fs.FileInfo) bool { return dir.Mode()&0o002 != 0 }

// checkOwner is like checkPublicDir, but also fails if another user owns an entry, or can write to
// it through a group.
func checkOwner(e entry) error {
	if err := checkPublicDir(e); err != nil {
		return err
	}
	file, mode := statOf(e.file), e.file.Mode()
	switch {
	case !isMineOrRoots(e.file) && !ownsFileSystem(file.Uid):
		return errUnsafePath(fmt.Sprintf("%s belongs to the user %d", e.path, file.Uid), "change its owner")
	case mode.IsDir() && mode&fs.ModeSticky == 0 && mode&0o020 != 0 && !isPrivateGroup(file.Gid):
		return errUnsafePath("the group "+groupName(file.Gid)+" can write to "+e.path, "change its mode")
	}
	return nil
}

// ownsFileSystem reports whether a user owns "/". In a user namespace, root has another ID.
func ownsFileSystem(uid uint32) bool {
	top, err := os.Stat("/")
	return err == nil && statOf(top).Uid == uid
}

// isPrivateGroup reports whether a group is that of root, or is named after this user.
func isPrivateGroup(gid uint32) bool {
	if gid == 0 {
		return true
	}
	me, err := user.LookupId(strconv.Itoa(os.Geteuid()))
	return err == nil && me.Username == groupName(gid)
}

// groupName returns the name of a group, or its ID if it has no name.
func groupName(gid uint32) string {
	id := strconv.Itoa(int(gid))
	if group, err := user.LookupGroupId(id); err == nil {
		return group.Name
	}
	return id
}

func isMineOrRoots(file fs.FileInfo) bool {
	owner := int(statOf(file).Uid)
	return owner == 0 || owner == os.Geteuid()
}

func statOf(file fs.FileInfo) *syscall.Stat_t { return file.Sys().(*syscall.Stat_t) }
