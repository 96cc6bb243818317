// Package machine decides when the processes of a command are started, terminated and killed, and
// when its lock is released. It performs no I/O and has no clock. All platforms share it.
//
// There are two state machines, [Guard] and [Supervisor]. Each receives [Event] values, and returns
// [Action] values that package runner carries out in order.
//
// The table shows the transitions of the guard. The termination time is two grace periods before
// the deadline of the lease, and the kill time is one grace period before it. [AsksToStop] lists
// the stop requests.
//
//	from                        event                                              to
//	Waiting                     the command is registered                          Running
//	Waiting                     any event that would terminate a running command   Killing
//	Running                     the job is suspended                               Suspended
//	Suspended                   the job is resumed                                 Running
//	Running, Suspended          the command exits with 0                           Exited
//	Running, Suspended          it fails, or exits after a stop request            Terminating
//	Running, Exited             the termination time, or Terms.Limit               Terminating
//	Running, Suspended, Exited  Stop, SIGABRT to the supervisor, or its death      Terminating
//	Exited                      a stop request                                     Terminating
//	Exited                      Detach                                             Detached
//	Terminating                 the timeout of the termination, or the kill time   Killing
//	Suspended                   a process runs at the kill time or later           Killing
//	any before Killing          Kill, or the time of the dead man's switch         Killing
//	any                         the last process has exited                        Done
//
// The guard reports its state from Exited on, and the supervisor follows these reports. The
// supervisor is never Suspended, and makes these transitions by itself:
//
//	from                        event                                              to
//	Waiting                     the command is registered                          Running
//	any before Terminating      Stop                                               Terminating
//	any before Killing          Kill, the kill time, or the death of the guard     Killing
//	any                         the last process has exited after the guard        Done
//
// After a failure, SIGTERM waits for Terms.Linger, or until an event that would terminate a running
// command. In Exited, the supervisor sends Detach after 0.2 s in which the lease was not InUse.
//
// The dead man's switch is armed in all states but Detached and Done, and the lock is released
// only in these two.
package machine
