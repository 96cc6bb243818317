// Package machine decides when the processes of a command are started, terminated and killed, and
// when its lock is released. It performs no I/O and has no clock. All platforms share it.
//
// The [Guard] is the command's parent, and sends the signals. The [Supervisor] holds the lease. It
// passes orders to the guard, and kills the processes itself if the guard fails. Each receives
// [Event] values, and returns [Action] values that package runner carries out in order.
//
// Both move through the same states. The guard reports its state from Exited on, and the
// supervisor follows it. D is the deadline of the lease, and G is the grace period.
//
//	from                event                                             to
//	Waiting             the command is registered                         Running
//	Waiting             anything that would terminate it                  Killing
//	Running             the job is suspended, and resumed                 Suspended, and back
//	Running, Suspended  the command exits by itself                       Exited
//	Running, Suspended  it exits by a signal, or after a request to stop  Terminating
//	Running, Exited     D-2G, or the limit                                Terminating
//	Running to Exited   Stop, SIGABRT, or the death of the supervisor     Terminating
//	Exited              a signal that asks it to stop                     Terminating
//	Exited              0.2 s have passed, and no nested command runs     Detached
//	Terminating         its timeout, or D-G                               Killing
//	Suspended           a process runs at D-G or later                    Killing
//	up to Terminating   a loss, the guard's death, the dead man's switch  Killing
//	up to Killing       the last process has exited                       Done
//
// The dead man's switch is armed in all states but Detached and Done, and the lock is released
// only in these two.
package machine
