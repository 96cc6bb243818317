/*
 * Changes of the configuration (M1, M3, M4), and leases and fencing tokens across versions (R38,
 * R39, R41, R42).
 *
 * Properties: no lock has two holders, no token falls, and no version has two configurations.
 *
 * Any step may be proposed at any time, which covers every content of "peers" on every host. No
 * step has to happen, which covers partitions, pauses and dead hosts. After a wipe, the replies of
 * the old directory keep counting, because the replaced host may still be running.
 *
 * The lock protocol of one configuration is proved in node/lab/spec, and is not repeated here. Two
 * holders are possible only if two majorities count at the same time and share no directory.
 *
 * Parameters: HOSTS, the number of VERSIONS, and the number of WIPES. These macros add detail:
 *
 *   TOKENS    One fencing token is issued at some time, and no later token may be lower.
 *   LEARNING  Learning a version is a step of its own. Without this macro, a voter counts under
 *             each of its versions until it has settled on a later one, which allows more
 *             behaviors and needs fewer states.
 *   PAXOS     Each version has two ballots, and each acceptance is a step of its own. Without this
 *             macro, a majority commits a version in one step.
 *
 * Each macro that begins with WITHOUT_ removes one rule.
 */

#include "sets.pml"

/* These are always 0. Spin prints the name of the one whose assertion fails. */
hidden byte two_holders, token_falls, two_configurations;

byte latest; /* The latest committed version. */

/* The following arrays are indexed by version. */
byte voters[VERSIONS + 1], new[VERSIONS + 1]; /* The directories of the voters. */
bit covers[VERSIONS + 1];                     /* Whether the high-water mark covers the token. */
byte counting[VERSIONS + 1];                  /* The voters whose replies under it may still count. */

byte ever_voters;    /* The hosts that are or were voters. */
byte learned[HOSTS]; /* The version in each host's current directory. */

bit issued;                /* Whether the token has been issued. */
byte know_first, know_new; /* The first and the new directories that know of the token. */

#ifdef PAXOS
byte promised[HOSTS], accepted[HOSTS]; /* The ballots in each host's current directory. */

/* The following arrays are indexed by ballot, which is 1 or 2. */
byte ballot_voters[3], ballot_new[3]; /* The directories in the proposed configuration. */
bit ballot_covers[3];                 /* Whether the proposed high-water mark covers the token. */
byte acceptors[3];                    /* The voters that have ever accepted the ballot. */
#endif

/* These variables belong to the current step. They are 0 between steps. */
byte h, v, i, ballot, highest, eligible, quorum;
byte next_voters, next_new; /* The proposed configuration. It has no voters if the step is void. */
bit next_covers;

#define MAJORITY(v) (SIZE(voters[v]) / 2 + 1)

/* The hosts whose current directory is a voter of the version. */
#define SEATED(v) (voters[v] & ~(new[v] ^ wiped))

/* The hosts whose directory in the version knows of the token. */
#define KNOWING(v) ((know_first & ~new[v]) | (know_new & new[v]))

/* The number of voters that commit the next version (M4). */
#ifdef WITHOUT_MAJORITY
#define QUORUM (MAJORITY(latest) - (MAJORITY(latest) > 1))
#else
#define QUORUM MAJORITY(latest)
#endif

inline pick_version() {
	v = 1;
	do
	:: v < latest -> v++
	:: break
	od
}

/* pick_quorum sets quorum to any subset of hosts. The caller discards subsets of the wrong size. */
inline pick_quorum(hosts, size) {
	quorum = hosts;
	i = 0;
	do
	:: SIZE(quorum) > (size) && i < HOSTS ->
		if
		:: quorum & BIT(i) -> quorum = quorum & ~BIT(i)
		:: skip
		fi;
		i++
	:: else -> break
	od
}

inline forget_token(hosts) {
	know_first = know_first & ~((hosts) & ~wiped);
	know_new = know_new & ~((hosts) & wiped)
}

/* A node that learns a configuration raises its own high-water mark to that of it (R42). */
inline adopt_high_water(hosts, version) {
	if
	:: covers[version] ->
		know_first = know_first | ((hosts) & ~wiped);
		know_new = know_new | ((hosts) & wiped)
	:: else
	fi
}

/* Only a settled voter promises or accepts. None of its earlier replies counts any more (R39). */
inline settle(hosts) {
#ifndef WITHOUT_SETTLING
	for (i : 1 .. latest - 1) {
		counting[i] = counting[i] & ~((hosts) & SEATED(i))
	}
#endif
	adopt_high_water(hosts, latest)
}

/* find_eligible sets eligible to the voters that may decide on the next version. */
inline find_eligible() {
	eligible = SEATED(latest);
#ifdef LEARNING
	for (i : 0 .. HOSTS - 1) {
		if
		:: learned[i] != latest -> eligible = eligible & ~BIT(i)
		:: else
		fi
	}
#endif
}

/* change_one_voter adds or removes a voter (M4). By symmetry, only the lowest unused host joins. */
inline change_one_voter() {
	pick_host(h);
	if
	:: next_voters & BIT(h) ->
		next_voters = next_voters & ~BIT(h);
		next_new = next_new & ~BIT(h)
	:: !(next_voters & BIT(h)) && ((ever_voters | next_voters) & (BIT(h) - 1)) == BIT(h) - 1 ->
		next_voters = next_voters | BIT(h);
		next_new = next_new | (wiped & BIT(h))
#ifdef WITHOUT_TWO_STEPS_FOR_A_DIRECTORY
	:: next_voters & (next_new ^ wiped) & BIT(h) -> next_new = next_new ^ BIT(h)
#endif
	:: else -> next_voters = 0
	fi
}

/* propose chooses the next configuration, after the voters in quorum have promised. */
inline propose() {
	next_voters = voters[latest];
	next_new = new[latest];
	change_one_voter();
#ifdef WITHOUT_ONE_VOTER_PER_STEP
	if
	:: next_voters -> change_one_voter()
	:: skip
	fi;
#endif
#ifndef WITHOUT_HIGH_WATER
	next_covers = covers[latest] || (quorum & KNOWING(latest)) /* R42 */
#endif
}

inline commit() {
	latest++;
	voters[latest] = next_voters;
	new[latest] = next_new;
	covers[latest] = next_covers;
	ever_voters = ever_voters | next_voters;
#ifndef LEARNING
	counting[latest] = next_voters;
#endif
	printf("version %d has the voters %d\n", latest, next_voters)
}

/* found commits version 1 with any number of founders. boot.pml has the details. */
inline found() {
	pick_host(h);
	next_voters = BIT(h + 1) - 1;
	commit();
	counting[1] = next_voters;
#ifdef LEARNING
	for (i : 0 .. h) {
		learned[i] = 1
	}
#endif
}

/* A node learns any later version, and writes it before it replies under it (M3). */
inline learn() {
	pick_host(h);
	pick_version();
	if
	:: v > learned[h] && ever_voters & BIT(h) ->
		learned[h] = v;
		counting[v] = counting[v] | (BIT(h) & SEATED(v));
		adopt_high_water(BIT(h), v);
		printf("host %d learns version %d\n", h, v)
	:: else
	fi
}

#ifdef PAXOS

inline pick_ballot() {
	if
	:: ballot = 1
	:: ballot = 2
	fi
}

inline load_ballot(b) {
	next_voters = ballot_voters[b];
	next_new = ballot_new[b];
	next_covers = ballot_covers[b]
}

/* prepare is the first phase of Paxos. The proposer must adopt the highest accepted value (M4). */
inline prepare() {
	pick_ballot();
	find_eligible();
	for (i : 0 .. HOSTS - 1) {
		if
		:: promised[i] >= ballot -> eligible = eligible & ~BIT(i)
		:: else
		fi
	}
	pick_quorum(eligible, QUORUM);
	if
	:: !ballot_voters[ballot] && SIZE(quorum) == QUORUM ->
		settle(quorum);
		for (i : 0 .. HOSTS - 1) {
			if
			:: quorum & BIT(i) ->
				promised[i] = ballot;
#ifndef WITHOUT_ADOPTING_THE_ACCEPTED_VALUE
				highest = (accepted[i] > highest -> accepted[i] : highest)
#endif
			:: else
			fi
		}
		if
		:: highest -> load_ballot(highest)
		:: else -> propose()
		fi;
		ballot_voters[ballot] = next_voters;
		ballot_new[ballot] = next_new;
		ballot_covers[ballot] = next_covers;
		printf("hosts %d promise ballot %d, which proposes the voters %d\n", quorum, ballot, next_voters)
	:: else
	fi
}

/* accept is the second phase of Paxos, for one voter. */
inline accept() {
	pick_host(h);
	pick_ballot();
	find_eligible();
	if
	:: ballot_voters[ballot] && eligible & BIT(h) && promised[h] <= ballot ->
		settle(BIT(h));
		promised[h] = ballot;
		accepted[h] = ballot;
		acceptors[ballot] = acceptors[ballot] | BIT(h);
		printf("host %d accepts ballot %d\n", h, ballot)
	:: else
	fi;
	if
	:: SIZE(acceptors[1]) >= QUORUM && SIZE(acceptors[2]) >= QUORUM &&
	   (ballot_voters[1] != ballot_voters[2] || ballot_new[1] != ballot_new[2]) ->
		assert(two_configurations)
	:: else
	fi
}

/* decide commits a value that a quorum has accepted, and begins the next instance of Paxos. */
inline decide() {
	pick_ballot();
	if
	:: SIZE(acceptors[ballot]) >= QUORUM ->
		load_ballot(ballot);
		commit();
		for (i : 0 .. HOSTS - 1) {
			promised[i] = 0; accepted[i] = 0
		}
		for (i : 1 .. 2) {
			ballot_voters[i] = 0; ballot_new[i] = 0; ballot_covers[i] = 0; acceptors[i] = 0
		}
	:: else
	fi
}

#else

/* decide lets a quorum commit the next version in one step. */
inline decide() {
	find_eligible();
	pick_quorum(eligible, QUORUM);
	if
	:: SIZE(quorum) == QUORUM ->
		propose();
		if
		:: next_voters -> settle(quorum); printf("hosts %d decide\n", quorum); commit()
		:: else
		fi
	:: else
	fi
}

#endif

/* A majority whose replies count under some version records the token. */
inline issue_token() {
	pick_version();
	pick_quorum(counting[v], MAJORITY(v));
	if
	:: SIZE(quorum) == MAJORITY(v) ->
		issued = 1;
		know_first = quorum & ~new[v];
		know_new = quorum & new[v];
		printf("hosts %d record the token under version %d\n", quorum, v)
	:: else
	fi
}

/* A host starts with an empty directory under its old name. That is a new member (M1). */
inline wipe() {
	pick_host(h);
	if
	:: ever_voters & ~wiped & BIT(h) ->
		learned[h] = 0;
#ifdef PAXOS
		promised[h] = 0; accepted[h] = 0;
#endif
#ifdef WITHOUT_DIRECTORY_ID
		/* The host passes for the same voter. Its startup wait only lets its grants expire. */
		forget_token(BIT(h));
		for (i : 1 .. latest) {
			counting[i] = counting[i] & ~BIT(h)
		}
#else
		wiped = wiped | BIT(h);
#endif
		printf("host %d is wiped\n", h)
	:: else
	fi
}

/*
 * With all rules a crash is no step at all, because everything that the model stores for a host is
 * in its directory, and the startup wait keeps the host from settling early.
 */
#if defined(WITHOUT_WRITING_THE_VERSION)
#define LOSE_MEMORY learned[h] = 0
#elif defined(WITHOUT_WRITING_BALLOTS)
#define LOSE_MEMORY promised[h] = 0; accepted[h] = 0
#elif defined(WITHOUT_CEILING)
#define LOSE_MEMORY forget_token(BIT(h))
#endif

/* check_version asserts the properties for a version under which a majority counts. */
inline check_version() {
	for (i : 1 .. v - 1) {
		quorum = COMMON(counting[v], new[v], counting[i], new[i]);
		if
		:: SIZE(counting[i]) >= MAJORITY(i) &&
		   SIZE(counting[v]) + SIZE(counting[i]) - SIZE(quorum) >= MAJORITY(v) + MAJORITY(i) ->
			printf("versions %d and %d have disjoint majorities\n", i, v);
			assert(two_holders)
		:: else
		fi
	}
	quorum = counting[v] & ~KNOWING(v);
	if
	:: issued && !covers[v] && SIZE(quorum) >= MAJORITY(v) ->
		printf("a majority of version %d does not know of the token\n", v);
		assert(token_falls)
	:: else
	fi
}

inline end_step() {
	d_step {
		for (v : 1 .. latest) {
#ifdef WITHOUT_ONE_VERSION_PER_REPLY
			counting[v] = voters[v]; /* R38 is removed, so a reply counts under every version. */
#endif
			if
			:: SIZE(counting[v]) >= MAJORITY(v) -> check_version()
			:: else
			fi
		}
		h = 0; v = 0; i = 0; ballot = 0; highest = 0; eligible = 0; quorum = 0;
		next_voters = 0; next_new = 0; next_covers = 0
	}
}

active proctype world() {
	atomic { found(); end_step() }
	do
	:: atomic {
		if
		:: latest < VERSIONS -> decide()
		:: SIZE(wiped) < WIPES -> wipe()
#ifdef PAXOS
		:: latest < VERSIONS -> prepare()
		:: latest < VERSIONS -> accept()
#endif
#ifdef LEARNING
		:: learn()
#endif
#ifdef TOKENS
		:: !issued -> issue_token()
#endif
#ifdef LOSE_MEMORY
		:: pick_host(h); LOSE_MEMORY; printf("host %d crashes\n", h)
#endif
		fi;
		end_step()
	}
	od
}
