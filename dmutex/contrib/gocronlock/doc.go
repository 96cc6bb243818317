// Package gocronlock runs the jobs of gocron schedulers (github.com/go-co-op/gocron/v2) on one of
// several processes. Each process has a [dmutex.Locker], which embeds a node or uses agents. The
// members need state directories.
//
// A plain lock is not enough for that. The schedulers do not fire at the same instant, so a short
// job has released its lock before the next scheduler requests it, and runs once on each of them.
// This package therefore stores on the members which period or tick has been served.
//
// # Locker or Elector
//
// Most programs need the [Locker]. It runs each job once in each period, such as a day, and makes
// up to three attempts. Runs of one job wait for each other. The [Elector] runs all jobs on one
// leader, and each tick at most once.
//
//	event                                 Locker                        Elector
//	a node dies between two runs          the next tick runs once       the next tick runs once
//	a node dies during a run              another node repeats the run  the run is not repeated
//	a node is partitioned during a run    another node repeats the run  the run is not repeated
//	a job takes longer than its period    the next run waits            the runs overlap
//
// A scheduler fires no tick while it waits for the Locker. Ticks that pass during a long run can
// therefore be merged or dropped, and a dropped tick is not repeated.
//
// Another node can act only after the dead node's lease has expired, which takes 16.5 seconds by
// default. For a Locker with shorter periods, add [dmutex.WithTTL] to [Config].Options. An Elector
// chooses a TTL that fits into its window. If its leader dies just before a tick, that tick is
// late. The tick can be lost if the window is shorter than 4 seconds.
//
// # Schedules
//
// For a Locker, each scheduler must fire at least once in each period. It does not matter when the
// processes have started, so a gocron.DurationJob needs no common start time.
//
// For an Elector, all schedulers must fire at the same readings of their own clocks. A
// gocron.CronJob does that if the schedulers use the same time zone. A gocron.DurationJob does that
// only with a common start time, which gocron.WithStartAt sets. The clocks must be right within
// 5 minutes, like those of members. If they differ by more than a job's period, no tick runs twice,
// but a scheduler that starts with the fastest clock skips the ticks between the other clocks and
// its own. After a leader whose clock was ahead, the next leader skips all ticks until it reaches
// that time, for about 30 minutes at most.
//
// Do not let gocron queue runs with LimitModeWait. A run that was queued until the next period or
// tick is taken for that one.
package gocronlock
