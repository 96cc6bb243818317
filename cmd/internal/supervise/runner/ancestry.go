package runner

// hasAncestor reports whether a process descends from another one.
func hasAncestor(pid, ancestor int) bool {
	const maxDepth = 64
	return reachesAncestor(pid, ancestor, maxDepth, parentOf)
}

// reachesAncestor follows the parents of a process, where 0 stands for an unknown parent. They are
// not read atomically and may form a cycle, so the number of steps is limited.
func reachesAncestor(pid, ancestor, maxSteps int, parent func(pid int) int) bool {
	for range maxSteps {
		pid = parent(pid)
		if pid == 0 || pid == ancestor {
			return pid != 0
		}
	}
	return false
}
