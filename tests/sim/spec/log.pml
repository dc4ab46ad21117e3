/* Multi-Paxos with reconfiguration, on disks that can lose the end of their WAL (docs: design/protocol.md).
 * README.md explains the abstractions, and cases.txt has the bounds.
 *
 * Property: no two values are chosen in one slot. A value is chosen once a quorum of the slot's voters has voted for it
 * under one ballot, whether or not anybody knows, and whatever the voters forget later. */

/* ---- Parameters. A set of members is written in decimal digits: 13 is {1, 3}. -------------------------------------- */

#ifndef VOTERS
#define VOTERS 123      /* the first configuration */
#endif
#ifndef THEN
#define THEN VOTERS     /* the configuration after one change */
#endif
#ifndef FINALLY
#define FINALLY THEN    /* and after two */
#endif
#ifndef MEMBERS
#define MEMBERS 3
#endif
#ifndef ALPHA
#define ALPHA 2         /* a change that is chosen in slot i governs the slots from i + ALPHA on */
#endif
/* BALLOTS, SLOTS and LOSSES have no defaults. A name that begins with NO_ removes a rule or an assumption. */

#define BIT(n)          ((1 << (n)) >> 1)
#define SET(digits)     (BIT(digits % 10) | BIT(digits / 10 % 10) | BIT(digits / 100 % 10) | BIT(digits / 1000))
#define HAS(set, n)     (((set) & BIT(n)) != 0)
#define SIZE(set)       (HAS(set, 1) + HAS(set, 2) + HAS(set, 3) + HAS(set, 4))
#define QUORUM(set, of) (2 * SIZE((set) & (of)) > SIZE(of))
#define MAX(a, b)       ((a) > (b) -> (a) : (b))

/* Values. 0 is none. */
#define NO_OP           1
#define CHANGE          2
#define ENTRY(b)        (10 + (b))
#define START(b)        (20 + (b))      /* LeaderStart */

/* ---- State ------------------------------------------------------------------------------------------------------- */

typedef Member {
  byte promised;                /* on disk twice, so that a lost tail cannot lower it */
  byte applied;                 /* the chosen prefix that a lost tail cannot take */
  bool undecided;               /* on disk: votes may be missing */
  byte target                   /* in memory: 1 + the slot that it must apply to clear that flag; 0 if unknown */
};

typedef Ballot {
  byte leader;                  /* who proposes under it; 0 before the campaign and after the process has ended */
  bool used;
  /* The leader's memory. */
  byte promisers, flagged;      /* whose promise it has, and which of them were undecided */
  byte known;                   /* the longest chosen prefix in a promise */
  byte report[SLOTS + 1];       /* the highest ballot that a promise reported for each slot */
  byte last;                    /* the last slot that it has proposed or learnt */
  bool started;                 /* it has proposed its LeaderStart */
  byte start;                   /* in this slot */
  /* The network: an Accept can arrive at any later time, any number of times. */
  byte accept[SLOTS + 1];
  /* The disks: who has voted for each Accept, and who has lost that vote. */
  byte voted[SLOTS + 1], lost[SLOTS + 1]
};

Member member[MEMBERS + 1];
Ballot ballot[BALLOTS + 1];
byte losses;

/* Derived from the votes. Anybody may learn a chosen value at any time. */
byte chosen[SLOTS + 1];
byte prefix;                    /* all slots up to this one are chosen */
byte voters[SLOTS + ALPHA + 1]; /* of each slot; final up to prefix + ALPHA */
byte newest[SLOTS + 1];         /* the highest ballot with a LeaderStart up to each slot of the prefix */

hidden byte i, j, found, changed;

#define M               member[n]
#define B               ballot[b]
#define HOLDS(n, b, s)  HAS(ballot[b].voted[s] & ~ballot[b].lost[s], n)
#define SERVES(b)       (ballot[b].leader && ballot[b].started && prefix >= ballot[b].start && \
                         chosen[ballot[b].start] == START(b))

/* ---- The log ----------------------------------------------------------------------------------------------------- */

inline choose(s, value) {
  printf("  value %d is chosen in slot %d\n", value, s);
  assert(chosen[s] == 0 || chosen[s] == value);
  chosen[s] = value;
  do
  :: prefix < SLOTS && chosen[prefix + 1] ->
       prefix++;
       newest[prefix] = MAX(newest[prefix - 1], chosen[prefix] - START(0));
       if /* A change has no effect while another one is pending. */
       :: chosen[prefix] == CHANGE && voters[prefix] == voters[SLOTS + ALPHA] ->
            changed = (voters[prefix] == SET(VOTERS) -> SET(THEN) : SET(FINALLY));
            for (i : prefix + ALPHA .. SLOTS + ALPHA) { voters[i] = changed }
       :: else
       fi
  :: else -> break
  od;
#ifdef REACH_END /* The search must get this far, or it shows little. */
  assert(!(prefix == SLOTS && voters[SLOTS] == SET(FINALLY) && losses == LOSSES && b == BALLOTS));
#endif
  skip
}

/* ---- Acceptor ---------------------------------------------------------------------------------------------------- */

inline forget_reports(b) {
  ballot[b].flagged = 0;
  ballot[b].known = 0;
  for (i : 1 .. SLOTS) { ballot[b].report[i] = 0 }
}

/* No ballot is resumed. So a crash that loses nothing needs no step: it is a leader that takes no further one. */
inline step_down(n) {
  j = M.promised;
  if
  :: ballot[j].leader == n ->
       forget_reports(j);
       ballot[j].leader = 0; ballot[j].promisers = 0; ballot[j].last = 0; ballot[j].started = false; ballot[j].start = 0
  :: else
  fi
}

inline raise_promise(n, b) {
  if
  :: b > M.promised -> step_down(n); M.promised = b
  :: else
  fi
}

inline receive_promise(n, b) {
  B.promisers = B.promisers | BIT(n);
  if
  :: B.started /* Later reports are ignored: nothing in them can be chosen. */
  :: else ->
       B.flagged = B.flagged | (M.undecided -> BIT(n) : 0);
       B.known = MAX(B.known, M.applied);
       for (i : B.last + 1 .. SLOTS) {
         for (j : 1 .. b - 1) { B.report[i] = (HOLDS(n, j, i) -> MAX(B.report[i], j) : B.report[i]) }
       }
  fi;
  skip
}

/* ---- Recovery from a lost tail ----------------------------------------------------------------------------------- */

/* Rule 2: a flagged promise counts only together with the promises of all voters. */
#ifdef NO_FLAG_IN_PHASE_ONE
#define PHASE_ONE(of)   QUORUM(B.promisers, of)
#else
#define PHASE_ONE(of)   (QUORUM(B.promisers & ~B.flagged, of) || ((of) & ~B.promisers) == 0)
#endif

/* Limit 4: the members that have lost one and the same vote are no quorum. */
#ifdef NO_LIMIT_4
#define MAY_LOSE(n, b, s) true
#else
#define MAY_LOSE(n, b, s) !QUORUM(ballot[b].lost[s] | BIT(n), voters[s])
#endif

/* Raising a promise makes all earlier writes safe (rule 1), so a tail has only votes under the promised ballot. Those under
 * the last ballot are left alone, since no promise would report them. */
#define IN_TAIL(s)      (M.promised < BALLOTS && s > M.applied && HOLDS(n, M.promised, s) && MAY_LOSE(n, M.promised, s))
#define IF_IN(slots, s) (!HAS(slots, s) || IN_TAIL((s <= SLOTS -> s : 0)))
#define IS_TAIL(slots)  (IF_IN(slots, 1) && IF_IN(slots, 2) && IF_IN(slots, 3) && IF_IN(slots, 4))
#ifdef NO_SECOND_COPY
#define FEWEST_SLOTS    0
#else /* A tail without votes only sets the flag, which allows nothing new. */
#define FEWEST_SLOTS    1
#endif

/* The process ends, and its disk loses the votes in a set of slots. */
inline lose_tail(n, slots) {
  printf("%d restarts with an unreadable tail\n", n);
  losses++;
  step_down(n);
  j = M.promised;
  for (i : 1 .. SLOTS) {
    if
    :: HAS(slots, i) ->
         printf("  it has lost its vote in slot %d\n", i);
         ballot[j].lost[i] = ballot[j].lost[i] | BIT(n)
    :: else
    fi
  }
#ifndef NO_FRESH_HEARTBEAT
  M.target = 0;
#endif
#ifndef NO_LIMIT_3 /* Limit 3: the damage is visible. */
  M.undecided = true;
#endif
#ifdef NO_SECOND_COPY
  M.promised = MAX(M.promised - 1, 1);
#endif
  skip
}

/* Rule 3: a serving leader's heartbeat from after the restart names the last slot that the leader has proposed. The flag
 * is cleared when that slot is applied. */
#ifdef NO_SERVING_LEADER
#define NAMES_TARGET(b) ballot[b].leader
#else
#define NAMES_TARGET(b) SERVES(b)
#endif
#ifdef NO_FRESH_HEARTBEAT
#define WANTS_TARGET    true
#else
#define WANTS_TARGET    M.undecided
#endif
#ifdef NO_WAIT_FOR_PROPOSALS
#define TARGET          prefix
#else
#define TARGET          B.last
#endif

#ifdef POLLS
#include "polls.pml"
#else
#define VOTES(n)        true
#define IS_COUNTED(b)   true

proctype recovery(byte n, b) {
end:
  do
  :: d_step { WANTS_TARGET && !M.target && NAMES_TARGET(b) && b >= M.promised ->
       printf("%d gets a heartbeat of ballot %d, which names slot %d\n", n, b, TARGET);
       M.target = 1 + TARGET }
  :: d_step { M.undecided && M.target && prefix >= M.target - 1 ->
       printf("%d applies slot %d and clears its flag\n", n, M.target - 1);
       M.applied = MAX(M.applied, M.target - 1); M.undecided = false; M.target = 0 }
  od
}
#endif

proctype fault(byte n, slots) {
end:
  do
  :: d_step { losses < LOSSES && IS_TAIL(slots) -> lose_tail(n, slots) }
  od
}

/* ---- Phase 1 and phase 2 at a member ----------------------------------------------------------------------------- */

proctype election(byte n, b) {
end:
  do
  :: d_step { VOTES(n) && !B.used && b > M.promised ->
       printf("%d (re)starts a campaign under ballot %d\n", n, b);
       raise_promise(n, b); B.used = true; B.leader = n; receive_promise(n, b) }
  /* Also after a higher promise: this is then a promise that was delayed. */
  :: d_step { VOTES(n) && B.leader && !HAS(B.promisers, n) && !(B.started && SET(THEN) == SET(VOTERS)) ->
       printf("%d promises ballot %d\n", n, b);
       raise_promise(n, b); receive_promise(n, b) }
  od
}

/* A leader's own vote is this step too: until then, its proposal is only in its memory and in the network. */
proctype vote(byte n, b, s) {
end:
  do
  :: d_step { VOTES(n) && B.accept[s] && b >= M.promised && HAS(voters[s], n) && !HOLDS(n, b, s) ->
       printf("%d votes in slot %d under ballot %d\n", n, s, b);
       raise_promise(n, b);
       B.voted[s] = B.voted[s] | BIT(n);
       B.lost[s] = B.lost[s] & ~BIT(n);
       if
       :: QUORUM(B.voted[s], voters[s]) && IS_COUNTED(b) -> choose(s, B.accept[s])
       :: else
       fi }
#ifdef NO_LIMIT_2 /* Limit 2: one process at a time has an identity. This copy of member 3 has promised only ballot 1. */
  :: d_step { n == 3 && b == 1 && B.accept[s] && !HAS(B.voted[s], n) ->
       printf("a copy of 3 votes in slot %d under ballot 1, on its own disk\n", s);
       B.voted[s] = B.voted[s] | BIT(n);
       B.lost[s] = B.lost[s] | BIT(n) }
#endif
  od
}

/* ---- Leader ------------------------------------------------------------------------------------------------------ */

#define NEXT            (B.last + 1)
/* The leader has applied the slot that fixes the voters of the next one, and has seen no later LeaderStart up to there. */
#ifdef NO_WINDOW
#define IN_WINDOW       true
#else
#define IN_WINDOW       (NEXT <= ALPHA || prefix >= NEXT - ALPHA && newest[NEXT - ALPHA] <= b)
#endif
#define MAY_PROPOSE     (B.leader && NEXT <= SLOTS && NEXT > B.known && IN_WINDOW && \
                         HAS(voters[NEXT], B.leader) && PHASE_ONE(voters[NEXT]))

inline propose(value) {
  printf("%d proposes value %d in slot %d under ballot %d\n", B.leader, value, NEXT, b);
  B.accept[NEXT] = value;
  B.report[NEXT] = 0;
  B.last++
}

proctype proposer(byte b) {
end:
  do
  :: d_step { B.leader && !B.started && NEXT <= prefix ->
       printf("%d learns slot %d\n", B.leader, NEXT);
       B.report[NEXT] = 0; B.last++ }
  :: d_step { !B.started && MAY_PROPOSE ->
       found = false;
       for (i : NEXT .. SLOTS) { found = found || B.report[i] }
       if
       :: B.report[NEXT] -> j = B.report[NEXT]; i = NEXT; found = ballot[j].accept[i]; propose(found)
       :: !B.report[NEXT] && found -> propose(NO_OP)
       /* All earlier slots are applied, and the pending configuration has promised too. */
       :: !found && prefix >= B.last && newest[B.last] <= b && PHASE_ONE(voters[B.last + ALPHA]) ->
            propose(START(b)); forget_reports(b); B.started = true; B.start = B.last
       :: else
       fi }
  :: d_step { SERVES(b) && MAY_PROPOSE -> propose(ENTRY(b)) }
  :: d_step { SERVES(b) && MAY_PROPOSE && voters[NEXT] != SET(FINALLY) && NEXT + ALPHA <= SLOTS -> propose(CHANGE) }
  od
}

/* Member 1 serves under ballot 1, with its LeaderStart in slot 0. */
init {
  byte n, b, s;
  atomic {
    ballot[1].used = true; ballot[1].leader = 1; ballot[1].started = true; ballot[1].promisers = BIT(MEMBERS + 1) - 1;
    chosen[0] = START(1);
    for (s : 0 .. SLOTS + ALPHA) { voters[s] = SET(VOTERS) }
    for (b : 1 .. BALLOTS) { run proposer(b) }
    for (n : 1 .. MEMBERS) {
      M.promised = 1;
      for (s : FEWEST_SLOTS .. BIT(SLOTS + 1) - 1) { run fault(n, s) }
      for (b : 1 .. BALLOTS) {
        run election(n, b);
        run recovery(n, b);
        for (s : 1 .. SLOTS) { run vote(n, b, s) }
      }
    }
  }
}
