// Package runner runs a command under a lease, and kills the command before another caller can
// acquire the lock.
//
// # The processes
//
// On Unix three processes are involved: the supervisor (see [machine.Supervisor]), the guard (see
// [machine.Guard]) and the command. The process that calls [Run] becomes the supervisor. It starts
// this program again as the guard (see [Helper]), which starts the command as the leader of a new
// process group. The guard also has its own process group, so neither the terminal nor a signal to
// the job reaches it. Linux has a fourth process, the dead man's switch.
//
// The guard is a large program, so [Prepare] starts it while the supervisor still waits for the
// lock. The guard enforces no deadline until it and the supervisor are ready, so a slow start does
// not end a lease that is being renewed. The command cannot execute before then.
//
// # Terminating the command
//
// The state machines in package machine decide when the command is terminated and killed. This
// package observes their events, and carries out their actions. It handles the terminal and job
// control by itself.
//
// Two grace periods before the deadline, the guard sends SIGTERM to the command's group. One grace
// period before the deadline, the guard and the supervisor both send SIGKILL to the group and to
// every descendant that has left it. Both are subreapers, so they can find these descendants.
//
// Either process, or both, can fail without endangering the lock:
//
//   - If the supervisor is stopped, the guard still acts, because it knows the latest deadline.
//   - If the supervisor dies, the guard terminates the command immediately and exits last.
//   - If the guard is stopped, the supervisor continues it.
//   - If the guard dies, the kernel kills the command's group and the supervisor kills the rest.
//   - If both are stopped, the kernel kills the group one grace period before the deadline.
//
// While neither process can act, descendants that have left the group with setsid or setpgid are
// out of reach. The kernel's part is the dead man's switch, a small child process of the guard that
// deadman_linux.go explains.
//
// # The end of a command
//
// If the command exits with 0, the supervisor waits for its background work: the descendants that
// are still in its session. It also waits for those that use the command's lease (see [Join]). All
// others are daemons, and continue without the lock. docs/reference/STOPPING.md has all cases.
//
// # macOS
//
// The sections above describe Linux. The files *_bsd.go implement the differences. macOS has no
// subreapers, so only the command's group can be killed reliably. The kernel kills nothing by
// itself, and no threads are reserved. The process that waits at the gate is this program again.
//
// # Windows
//
// There is no helper process, so the supervisor runs both state machines. The command is created
// inside a Job Object, which its descendants cannot leave, and which the kernel kills when the
// supervisor ends. Ctrl-Break takes the place of SIGTERM. Nothing stops the command while the
// supervisor is paused.
//
// # What the host must provide
//
// The command shares the limits of processes with the supervisor and the guard, and the Go runtime
// crashes if it cannot start a thread. Both therefore start all their threads before the command
// (see [Reserve]). If the host lacks something that the supervision needs, the command does not
// run. If only one of the protections above is missing, Run calls Config.Warn.
//
// # The gate
//
// The agent must know the group and the guard before the command can start any process. Otherwise
// a crash in between would leave processes that nobody supervises. Therefore the guard's child
// waits on a pipe between fork and exec. It executes the command after the agent has confirmed the
// registration. A pipe needs neither ptrace nor stop signals that a shell would notice. The kernel
// kills the waiting child if the guard dies.
//
// If the kernel refuses to execute the command, the child executes this program as a helper
// instead. That helper passes a script to sh, or prints the error.
//
// # Checks
//
// [Check] starts one more helper process for each health check. That helper is a subreaper too, so
// it can tell the processes of its check from those of the command, and kill them all. The guard
// does not know of checks, so they cannot delay it.
//
// # Signals
//
// The guard forwards the supervisor's signals to the command after a delay of 0.2 s. By then it
// knows whether the signal was sent to all processes, in which case the command already has it.
// relay_unix.go explains how.
//
// # The terminal
//
// A new process group has no access to the terminal. The command receives the terminal at its start
// if the terminal is its standard input and no other process in the job, such as a pager, could
// need it. Otherwise the command receives the terminal when it stops with SIGTTIN or SIGTTOU. The
// rest of the job gets the terminal back in the same way.
package runner
