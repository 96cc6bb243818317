/*
 * The expiry of one lock's value, and when members may forget its record (V6, V11).
 *
 * Properties: a reader never finds a live value that is older than the latest finished write. It
 * never misses that write while it would take the value for live.
 *
 * Three members have fixed roles, and writers take turns, because values.pml checks concurrency.
 * All members seal a record in one step, because forget.pml checks the messages of a purge. Time is
 * counted in units of G. Every reading of the clocks has the error, up to one unit, that is worst
 * for its purpose.
 *
 * Parameters: the number of WRITES, and the END of time. Each macro that begins with WITHOUT_
 * removes one rule.
 */

/* These are always 0. Spin prints their names if an assertion fails. */
hidden byte value_returns, value_vanishes;

#define MAX(a, b) ((a) > (b) -> (a) : (b))

#ifdef WITHOUT_FULL_DELAY
#define DELAY 3
#else
#define DELAY 4
#endif

#define LATE (END + 1) /* An expiry that is far away. */

/* The records, by the order of their writes. Record 0 is none. An expiry of 0 means no value. */
byte expires[WRITES + 1];
byte writes, finished; /* The latest write, and the latest finished write. */
byte record[3];        /* The record of each member. */
byte sealed;           /* The latest record that all members have sealed. */
byte now = 3;

byte h, found; /* These belong to the current step. They are 0 between steps. */

/* The two times that the clocks of the members give, at their worst. */
#define REACHED (now + 1)
#define BOUND   (now - 1)

#ifdef WITHOUT_LATE_CLOCK_CHECK
#define IS_LIVE(r) (expires[r] > 0) /* A single clock may be behind by any amount. */
#else
#define IS_LIVE(r) (expires[r] > BOUND - 2)
#endif

#define IS_DEAD(r) (expires[r] <= REACHED - DELAY)

#ifdef WITHOUT_PURGE
#define MAY_FORGET(r) IS_DEAD(r)
#else
#define MAY_FORGET(r) ((r) == sealed)
#endif

inline pick_member() {
	if
	:: h = 0
	:: h = 1
	:: h = 2
	fi
}

/* read takes the newest record of a majority. */
inline read() {
	pick_member();
	found = MAX(record[h], record[(h + 1) % 3]);
	printf("at %d a reader finds record %d\n", now, found);
	if
	:: found < finished && IS_LIVE(found) -> assert(value_returns)
	:: found < finished && IS_LIVE(finished) -> assert(value_vanishes)
	:: else
	fi
}

/* write deletes the value, or writes one with an early or a late expiry. It may fail. */
inline write() {
	writes++;
	if
	:: expires[writes] = 0
	:: expires[writes] = now + 1
	:: expires[writes] = LATE
	fi;
	pick_member();
	record[h] = writes;
	if
	:: record[(h + 1) % 3] = writes; finished = writes
	:: true
	fi;
	printf("record %d expires at %d; the latest finished one is %d\n", writes, expires[writes], finished)
}

/* seal makes all members store the newest record if it is dead. That finishes its write. */
inline seal() {
	found = MAX(record[0], MAX(record[1], record[2]));
	if
	:: found && IS_DEAD(found) ->
		record[0] = found; record[1] = found; record[2] = found;
		sealed = found; finished = MAX(finished, found);
		printf("at %d all members seal record %d\n", now, found)
	:: else
	fi
}

active proctype cluster() {
	do
	:: atomic {
		if
		:: now < END -> now++
		:: read()
		:: writes < WRITES -> write()
		:: seal()
		:: pick_member();
			if
			:: record[h] && MAY_FORGET(record[h]) -> printf("at %d member %d forgets\n", now, h); record[h] = 0
			:: else
			fi
		fi;
		h = 0; found = 0
	}
	od
}
