package runner

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// visitDescendants calls visit for each descendant of root, including zombies, before it
// lists the children of that descendant. Its time does not depend on the machine's other processes.
// It returns false if it may have missed a process for lack of resources, or because /proc is gone.
//
// The root must be a subreaper, so that the members of the group are among its descendants.
func visitDescendants(group, root int, visit func(pid int)) (complete bool) {
	if _, err := os.Stat(fmt.Sprintf("/proc/%d/task/%[1]d/children", os.Getpid())); err != nil {
		return scanDescendants(group, root, visit) // The kernel was built without CONFIG_PROC_CHILDREN.
	}
	complete = true
	seen := make(map[int]bool)
	for queue := []int{root}; len(queue) > 0; queue = queue[1:] {
		pids, ok := children(queue[0])
		complete = complete && ok
		for _, pid := range pids {
			if !seen[pid] {
				seen[pid] = true
				visit(pid)
				queue = append(queue, pid)
			}
		}
	}
	return complete
}

// children returns the children of all threads of a process.
func children(parent int) (pids []int, complete bool) {
	tasks, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", parent))
	complete = !outOfResources(err)
	for _, task := range tasks {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/children", parent, task.Name()))
		complete = complete && !outOfResources(err)
		for field := range strings.FieldsSeq(string(text)) {
			if pid, err := strconv.Atoi(field); err == nil && pid > 0 {
				pids = append(pids, pid)
			}
		}
	}
	return pids, complete
}
