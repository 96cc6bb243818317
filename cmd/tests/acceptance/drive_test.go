//go:build acceptance && linux

package acceptance

import (
	"context"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// This file simulates drives with a volatile write cache, below the kernel's own file systems. Each
// drive is a FUSE file behind a loop device, which turns a flush of the cache into an fsync.

const (
	driveSize  = 320 << 20 // XFS needs 300 MB.
	blockSize  = 4096
	sectorSize = 512
)

// image maps the numbers of blocks to their content. A missing block is zero. Blocks are never
// changed in place, so images may share them.
type image map[int64][]byte

func (m image) write(w sectors) {
	for data, offset := w.data, w.offset; len(data) > 0; {
		block := make([]byte, blockSize)
		copy(block, m[offset/blockSize])
		n := copy(block[offset%blockSize:], data)
		m[offset/blockSize] = block
		if !slices.ContainsFunc(block, func(b byte) bool { return b != 0 }) {
			delete(m, offset/blockSize)
		}
		data = data[n:]
		offset += int64(n)
	}
}

// sectors is one write to a drive.
type sectors struct {
	data   []byte
	offset int64
}

// rack is a set of drives with one power supply.
type rack struct {
	dir    string // The directory that has one file for each drive.
	drives []*drive

	mu        sync.Mutex
	changed   *sync.Cond
	random    *rand.Rand
	countdown int  // The number of requests until the power fails, or zero.
	blocked   bool // Writes and flushes do not return.
}

// drive is a file in the directory of a rack. The rack's mutex guards its fields.
type drive struct {
	fs.Inode

	rack     *rack
	visible  image     // What reads return.
	durable  image     // What has been flushed.
	cache    []sectors // The writes since the last flush.
	survivor image     // What was left when the power failed, or nil if it has not.
}

// newRack creates a drive for each name. It skips the test if the machine cannot mount them.
func newRack(t testing.TB, seed uint64, names []string) *rack {
	t.Helper()
	if _, err := os.Stat("/dev/loop-control"); err != nil || os.Geteuid() != 0 {
		t.Skip("drives need root privileges, FUSE and loop devices")
	}
	r := &rack{dir: t.TempDir(), random: rand.New(rand.NewPCG(seed, 1))}
	r.changed = sync.NewCond(&r.mu)
	root := new(fs.Inode)
	server, err := fs.Mount(r.dir, root, &fs.Options{
		MountOptions: fuse.MountOptions{DirectMount: true, DisableXAttrs: true, DisableSplice: true},
		OnAdd: func(ctx context.Context) {
			for _, name := range names {
				d := &drive{rack: r, visible: image{}, durable: image{}}
				r.drives = append(r.drives, d)
				root.AddChild(name, root.NewPersistentInode(ctx, d, fs.StableAttr{}), false)
			}
		},
	})
	if err != nil {
		t.Skipf("drives need FUSE: %v", err)
	}
	t.Cleanup(func() {
		if server.Unmount() != nil {
			_ = syscall.Unmount(r.dir, syscall.MNT_DETACH)
		}
	})
	return r
}

// do calls f with the mutex held, and wakes all that wait for a change.
func (r *rack) do(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
	r.changed.Broadcast()
}

// block makes all drives hang, or ends that.
func (r *rack) block(blocked bool) { r.do(func() { r.blocked = blocked }) }

// cutAfter makes the power fail during one of the next requests. The drives then hang.
func (r *rack) cutAfter(requests int) { r.do(func() { r.countdown = requests + 1 }) }

// isCut reports whether the power has failed.
func (r *rack) isCut() (cut bool) {
	r.do(func() { cut = r.drives[0].survivor != nil })
	return cut
}

// cut makes the power fail now, unless it has failed already. The caller must hold the mutex. A
// drive loses its whole cache, some of the writes in it, or some of their sectors.
func (r *rack) cut() {
	r.countdown = 0
	r.blocked = true
	for _, d := range r.drives {
		if d.survivor != nil {
			continue
		}
		d.survivor = maps.Clone(d.durable)
		unit := []int{0, driveSize, sectorSize}[r.random.IntN(3)]
		for _, w := range d.cache {
			step := unit
			if unit > 0 && w.offset < blockSize { // ext4 does not mount with a torn superblock.
				step = driveSize
			}
			for i := 0; step > 0 && i < len(w.data); i += step {
				if r.random.IntN(2) == 0 {
					d.survivor.write(sectors{w.data[i:min(i+step, len(w.data))], w.offset + int64(i)})
				}
			}
		}
	}
}

// powerOn discards all that has happened since the power failed. No drive may be mounted.
func (r *rack) powerOn() {
	r.do(func() {
		for _, d := range r.drives {
			d.durable = d.survivor
			d.visible = maps.Clone(d.survivor)
			d.cache = nil
			d.survivor = nil
		}
	})
}

// request calls f as soon as the drives work.
func (r *rack) request(f func()) {
	r.do(func() {
		if r.countdown == 1 {
			r.cut()
		}
		r.countdown = max(0, r.countdown-1)
		for r.blocked {
			r.changed.Wait()
		}
		f()
	})
}

func (*drive) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO, 0
}

func (*drive) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode = 0o600
	out.Size = driveSize
	return 0
}

func (d *drive) Read(_ context.Context, _ fs.FileHandle, dest []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	clear(dest)
	d.rack.do(func() {
		for rest := dest; len(rest) > 0; {
			if block := d.visible[offset/blockSize]; block != nil {
				copy(rest, block[offset%blockSize:])
			}
			n := min(int64(len(rest)), blockSize-offset%blockSize)
			rest = rest[n:]
			offset += n
		}
	})
	return fuse.ReadResultData(dest), 0
}

func (d *drive) Write(_ context.Context, _ fs.FileHandle, data []byte, offset int64) (uint32, syscall.Errno) {
	w := sectors{slices.Clone(data), offset}
	d.rack.request(func() {
		d.visible.write(w)
		d.cache = append(d.cache, w)
	})
	return uint32(len(data)), 0
}

func (d *drive) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	d.rack.request(func() {
		for _, w := range d.cache {
			d.durable.write(w)
		}
		d.cache = nil
	})
	return 0
}
