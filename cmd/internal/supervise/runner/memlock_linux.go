package runner

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// memlockDelay spares short commands the cost of locking memory.
	memlockDelay = 200 * time.Millisecond
	// maxMemlockPause is the pause at which lockInUse stops repeating. By then, the heap has its
	// usual size.
	maxMemlockPause = 5 * time.Minute
	// maxLockedInUse keeps a large heap from being locked, which would split it into many mappings.
	maxLockedInUse = 32 << 20
	// maxFoundRegion is the largest region that findPages returns. mlock2 locks all of a region or
	// nothing, so small regions make better use of RLIMIT_MEMLOCK.
	maxFoundRegion = 256 << 10
	// lockOnFault is the flag MLOCK_ONFAULT, with which a page is locked from its first use on.
	// Loading the unused code too would take 5 MiB more from the command's memory.
	lockOnFault = 1
)

// The bits of an entry of /proc/self/pagemap.
const (
	pagePresent = 1 << 63
	pageSwapped = 1 << 62
	pageOfFile  = 1 << 61 // The page is not a modified copy.
)

// LockMemory keeps the pages that this process uses in memory, as far as RLIMIT_MEMLOCK allows. A
// job that fills their common cgroup would otherwise evict them, and each page fault would wait
// behind the job's reads until a lease is lost. A process that calls [Run] need not call it.
//
// LockMemory does not block, and ignores all failures. Its background work makes one system call at
// a time, and opens one file at a time.
func LockMemory() { lockProgramOr(lockUsedCode) }

// lockSupervisorMemory is [LockMemory] for the supervisor. The guard runs the same file, so a page
// that either process locks serves both. If the program exceeds RLIMIT_MEMLOCK, the guard locks the
// function tables (see cutTables), and the supervisor locks the other pages that it uses.
func lockSupervisorMemory() {
	time.AfterFunc(memlockDelay/2, shrinkHeap)
	lockProgramOr(func(program []region) {
		_, rest := cutTables(program)
		lockUsedCode(rest)
	})
}

// lockGuardMemory locks what lockSupervisorMemory omits.
func lockGuardMemory() {
	lockProgramOr(func(program []region) {
		tables, _ := cutTables(program)
		tables.call(unix.SYS_MLOCK, 0) // This loads the pages that only the supervisor uses.
	})
}

// shrinkHeap lowers the smallest heap from 4 MiB to 1 MiB, and returns the garbage of the start.
// Locked memory is no longer available to the command.
func shrinkHeap() {
	debug.SetGCPercent(25)
	debug.FreeOSMemory()
}

// lockProgramOr locks the whole program and its data, or else calls lockPart.
func lockProgramOr(lockPart func(program []region)) {
	time.AfterFunc(memlockDelay, func() {
		if CheckFilter("mlock mlock2 munlockall") != nil {
			return
		}
		program, _ := readMappings()
		if locked := lockWhole(program); locked {
			lockInUse(memlockDelay, dataMappings) // The host may have swap space.
		} else {
			lockPart(program)
		}
	})
}

// lockUsedCode locks the parts of the program that this process uses from now on.
func lockUsedCode(program []region) {
	unmapCode(program) // Much of the mapped code has run only during the start of the process.
	runtime.GC()       // The code of the garbage collector is needed later.
	lockInUse(memlockDelay, func() []region { return program })
}

// cutTables cuts as much as RLIMIT_MEMLOCK allows from the end of the largest region. The linker
// puts the runtime's function tables there. Each garbage collection can read different pages of
// these tables, so it is not enough to lock the pages that have been used so far.
func cutTables(program []region) (tables region, rest []region) {
	var limit unix.Rlimit
	_ = unix.Getrlimit(unix.RLIMIT_MEMLOCK, &limit) // After an error, nothing is cut.
	largest := slices.MaxFunc(program, func(a, b region) int { return cmp.Compare(a.size(), b.size()) })
	size := uintptr(min(limit.Cur, uint64(largest.size())))
	size -= size % uintptr(os.Getpagesize())
	tables = region{start: largest.end - size, end: largest.end}
	rest = slices.Clone(program)
	rest[slices.Index(rest, largest)].end = tables.start
	return tables, rest
}

// A region is a range of addresses.
type region struct {
	start, end uintptr
	writable   bool
}

func (r region) size() uintptr { return r.end - r.start }

// call makes a system call whose first arguments are the region, and reports whether it succeeded.
func (r region) call(number, argument uintptr) bool {
	_, _, errno := unix.Syscall(number, r.start, r.size(), argument)
	return errno == 0
}

// lockWhole locks all of the regions, or none of them. It succeeds if there are none.
func lockWhole(regions []region) bool {
	for _, r := range regions {
		if !r.call(unix.SYS_MLOCK2, lockOnFault) {
			_ = unix.Munlockall()
			return false
		}
	}
	return true
}

// lockInUse locks the pages of the regions that this process has used, and repeats that after
// pauses that double. RLIMIT_MEMLOCK counts unused addresses too, even with lockOnFault.
func lockInUse(pause time.Duration, regions func() []region) {
	var total uintptr
	for _, r := range findPages(regions(), pagePresent|pageSwapped) {
		total += r.size()
		if total > maxLockedInUse {
			return
		}
		r.call(unix.SYS_MLOCK2, lockOnFault)
	}
	if pause < maxMemlockPause {
		time.AfterFunc(pause, func() { lockInUse(2*pause, regions) })
	}
}

// unmapCode makes the read-only pages of the regions count as unused. They stay in the page cache.
// It skips the pages that the dynamic linker or a debugger has modified, which would be lost.
func unmapCode(regions []region) {
	for _, r := range findPages(regions, pageOfFile) {
		if !r.writable {
			r.call(unix.SYS_MADVISE, unix.MADV_DONTNEED)
		}
	}
}

// readMappings returns the mappings of the program with its libraries, and those of its other data.
func readMappings() (program, data []region) {
	maps, err := os.Open("/proc/self/maps")
	if err != nil {
		return nil, nil
	}
	defer func() { _ = maps.Close() }()
	for lines := bufio.NewScanner(maps); lines.Scan(); {
		line := lines.Text()
		var r region
		var mode string
		if _, err := fmt.Sscanf(line, "%x-%x %s", &r.start, &r.end, &mode); err != nil || mode[0] != 'r' {
			continue
		}
		r.writable = strings.Contains(mode, "w")
		switch {
		case strings.Contains(line, " /"):
			program = append(program, r)
		case r.writable:
			data = append(data, r)
		}
	}
	return program, data
}

func dataMappings() []region {
	_, data := readMappings()
	return data
}

// findPages returns the parts of the regions whose pages have any of the given bits.
func findPages(regions []region, bits uint64) (found []region) {
	pagemap, err := os.Open("/proc/self/pagemap")
	if err != nil {
		return nil
	}
	defer func() { _ = pagemap.Close() }()
	pageSize := uintptr(os.Getpagesize())
	entry := make([]byte, 8)
	entries := bufio.NewReader(nil)
	offset := func(address uintptr) int64 { return int64(address/pageSize) * int64(len(entry)) }
	for _, r := range regions {
		entries.Reset(io.NewSectionReader(pagemap, offset(r.start), offset(r.size())))
		for page := r.start; page < r.end; page += pageSize {
			if _, err := io.ReadFull(entries, entry); err != nil {
				return found
			}
			if binary.NativeEndian.Uint64(entry)&bits != 0 {
				found = appendPage(found, region{page, page + pageSize, r.writable})
			}
		}
	}
	return found
}

// appendPage extends the last of the regions by a page if possible, and otherwise appends the page.
func appendPage(regions []region, page region) []region {
	if len(regions) > 0 && page.start%maxFoundRegion != 0 {
		if last := &regions[len(regions)-1]; last.end == page.start && last.writable == page.writable {
			last.end = page.end
			return regions
		}
	}
	return append(regions, page)
}
