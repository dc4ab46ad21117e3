/*
 * One round trip at a follower: it learns a slot from its own vote and its leader's, and its request confirms its own read
 * (docs: design/protocol.md, "One round trip at a follower").
 *
 * Properties: only a chosen value is applied; a read sees every slot that any member had applied when the read arrived; and a
 * read does not wait for a slot beyond the log of a later leader.
 *
 * Member 1 serves under ballot 1, and member 3 may replace it under ballot 2. A message stays in the network forever, so it may
 * be lost, late, repeated or overtaken. A vote is in memory before it is on disk, and one that never gets there is a crash.
 */

#ifndef MEMBERS
#define MEMBERS 3
#endif
/* SLOTS has no default. READER limits the reads to one member, which divides a search. A name that begins with NO_ removes a rule. */

#define BIT(n)       ((1 << (n)) >> 1)
#define HAS(set, n)  (((set) & BIT(n)) != 0)
#define QUORUM(set)  (2 * (HAS(set, 1) + HAS(set, 2) + HAS(set, 3) + HAS(set, 4) + HAS(set, 5)) > MEMBERS)
#define ALL          (BIT(MEMBERS + 1) - 1)
#define MAX(a, b)    ((a) > (b) -> (a) : (b))
#define LEADER(b)    (2 * (b) - 1)
#ifdef NO_PAIR_QUORUM
#define IS_PAIR(n, b) (n != LEADER(b))
#else
#define IS_PAIR(n, b) (n != LEADER(b) && QUORUM(BIT(n) | BIT(LEADER(b))))
#endif

/* Values: an entry of each ballot, and the LeaderStart of ballot 2. 0 is none. */
#define ENTRY(b)     (b)
#define START        3

typedef Member {
  byte promised;                /* durable at once: no message waits for less */
  byte held[SLOTS + 1];         /* the ballot of its record in each slot, which may not be on disk yet */
  byte applied
};

typedef Ballot {
  byte last;                    /* the last slot that its leader has proposed */
  byte accept[SLOTS + 1];
  byte voted[SLOTS + 1];        /* the members whose vote is on disk */
  byte announced                /* the last vote that its leader has announced */
};

Member member[MEMBERS + 1];
Ballot ballot[3];
byte promisers;                 /* of ballot 2 */
byte reported;                  /* the slots, as a set, in which one of them had a vote */
byte start;                     /* the slot of the LeaderStart of ballot 2 */

byte chosen[SLOTS + 1];
byte acknowledged;              /* the last slot that any member has applied, and so may have acknowledged */

/* One read at a time, at any member. It arrives just before its request leaves, since an earlier one needs to see less. */
mtype = { IDLE, REQUESTED, ANSWERED };
mtype stage = IDLE;
byte reader, floor, asked, point;
byte responders;                /* who has answered a heartbeat that was sent for the read */

hidden byte i;

#define M            member[n]
#define B            ballot[b]
#define L            member[LEADER(b)]
#define LEADS(b)     (member[LEADER(b)].promised == b && (b == 1 || QUORUM(promisers)))
#define STARTED(n)   (start && member[n].applied >= start)
#define SERVES(b)    (LEADS(b) && (b == 1 -> !STARTED(1) : STARTED(3)))

inline apply(n, value) {
  M.applied++;
  printf("%d applies value %d in slot %d\n", n, value, M.applied);
  assert(chosen[M.applied] == value);
  acknowledged = MAX(acknowledged, M.applied)
}

/* A leader's writes complete in order. */
#define IN_ORDER     (n != LEADER(b) || s == 1 || HAS(B.voted[s - 1], n))

proctype acceptor(byte n, b, s) {
end:
  do
  :: d_step { B.accept[s] && b >= M.promised && M.held[s] < b && s > M.applied && (b == 1 || M.promised == 2) ->
       printf("%d takes the Accept of ballot %d for slot %d\n", n, b, s);
       M.held[s] = b }
  /* A promise waits for the earlier writes, so a vote that is not on disk by then never is. */
  :: d_step { M.held[s] == b && M.promised == b && !HAS(B.voted[s], n) && IN_ORDER ->
       printf("%d syncs its vote of ballot %d in slot %d\n", n, b, s);
       B.voted[s] = B.voted[s] | BIT(n);
       if
       :: QUORUM(B.voted[s]) -> assert(!chosen[s] || chosen[s] == B.accept[s]); chosen[s] = B.accept[s]
       :: else
       fi }
  od
}

#define NEXT         (M.applied < SLOTS -> M.applied + 1 : 0)
#ifdef NO_EXACT_BALLOT
#define HAS_VALUE    (M.held[NEXT] && M.held[NEXT] <= b)
#else
#define HAS_VALUE    (M.held[NEXT] == b)
#endif
#ifdef NO_OWN_SYNC
#define IS_DURABLE   true
#else
#define IS_DURABLE   HAS(ballot[M.held[NEXT]].voted[NEXT], n)
#endif

proctype learner(byte n, b) {
end:
  do
  /* The leader counts the votes. */
  :: d_step { n == LEADER(b) && LEADS(b) && QUORUM(B.voted[NEXT]) -> i = B.accept[NEXT]; apply(n, i) }
  /* A member fetches a value that another has applied. A leader does so only for its own value, or else steps down. */
  :: d_step { b == 1 && M.applied < acknowledged -> i = chosen[NEXT]; apply(n, i) }
  /* A follower pairs its vote with the announced one. */
  :: d_step { IS_PAIR(n, b) && NEXT && NEXT <= B.announced && HAS_VALUE && IS_DURABLE ->
       printf("%d pairs its vote with that of %d\n", n, LEADER(b));
       i = ballot[M.held[NEXT]].accept[NEXT]; apply(n, i) }
  od
}

proctype promise(byte n) {
end:
  do
  :: d_step { M.promised == 1 ->
       printf("%d promises ballot 2\n", n);
       M.promised = 2;
       if /* Later promises are ignored. */
       :: !QUORUM(promisers) ->
            promisers = (QUORUM(promisers | BIT(n)) -> ALL : promisers | BIT(n));
            for (i : 1 .. SLOTS) { reported = reported | (HAS(ballot[1].voted[i], n) -> BIT(i) : 0) }
       :: else
       fi }
  od
}

inline propose(value) {
  B.last++;
  printf("%d proposes value %d in slot %d\n", LEADER(b), value, B.last);
  B.accept[B.last] = value;
  L.held[B.last] = b
}

#ifdef NO_LEADER_SYNC
#define MAY_ANNOUNCE true
#else
#define MAY_ANNOUNCE HAS(B.voted[B.announced + 1], LEADER(b))
#endif

proctype leader(byte b) {
end:
  do
  :: d_step { SERVES(b) && B.last < SLOTS -> propose(ENTRY(b)) }
  /* Recovery. A hole is filled with an entry, which stands for a no-op. */
  :: d_step { b == 2 && LEADS(b) && reported >= BIT(B.last + 1) ->
       i = (HAS(reported, B.last + 1) -> ENTRY(1) : ENTRY(2)); propose(i) }
  :: d_step { b == 2 && LEADS(b) && !start && B.last < SLOTS && reported < BIT(B.last + 1) && L.applied == B.last ->
       propose(START); start = B.last }
  :: d_step { SERVES(b) && B.announced < B.last && MAY_ANNOUNCE ->
       B.announced++; printf("%d announces its vote in slot %d\n", LEADER(b), B.announced) }
  od
}

#ifdef NO_ANNOUNCED_POINT
#define POINT        L.applied
#else
#define POINT        MAX(L.applied, B.announced)
#endif
#ifdef NO_PROMISE_CHECK
#define CONFIRMS     true
#else
#define CONFIRMS     (M.promised <= b)
#endif
#ifdef NO_RELEASE
#define IS_READY     (M.applied >= point)
#else
#define IS_READY     (M.applied >= point || b == 1 && STARTED(n))
#endif
#ifdef READER
#define MAY_READ     (n == READER)
#else
#define MAY_READ     (n <= 3)
#endif
#define IS_MINE(at)  (stage == at && reader == n && asked == b)

proctype read(byte n, b) {
end:
  do
  :: d_step { stage == IDLE && MAY_READ && CONFIRMS ->
       printf("a read arrives at %d, which asks %d for a read point\n", n, LEADER(b));
       stage = REQUESTED; reader = n; asked = b; floor = acknowledged }
  :: d_step { IS_MINE(REQUESTED) && SERVES(b) ->
       point = POINT; printf("%d names slot %d\n", LEADER(b), point);
       stage = ANSWERED; responders = BIT(LEADER(b)) | (IS_PAIR(n, b) -> ALL : 0) }
  /* A read of the leader itself needs a round. */
  :: d_step { stage == ANSWERED && asked == b && !QUORUM(responders) && M.promised <= b ->
       responders = (QUORUM(responders | BIT(n)) -> ALL : responders | BIT(n)) }
  :: d_step { IS_MINE(ANSWERED) && QUORUM(responders) && IS_READY ->
       printf("%d serves the read at slot %d\n", n, M.applied);
       assert(M.applied >= floor);
#ifdef REACH_END /* A read whose point was announced and never chosen is served. */
       assert(M.applied >= point);
#endif
       stage = IDLE; reader = 0; asked = 0; floor = 0; point = 0; responders = 0 }
  :: d_step { IS_MINE(ANSWERED) && b == 1 && STARTED(n) && !IS_READY ->
       printf("the read waits for slot %d, which an idle log never reaches\n", point);
       assert(false) }
  od
}

init {
  byte n, b, s;
  atomic {
    for (b : 1 .. 2) { run leader(b) }
    for (n : 1 .. MEMBERS) {
      M.promised = 1;
      run promise(n);
      for (b : 1 .. 2) {
        run learner(n, b);
        run read(n, b);
        for (s : 1 .. SLOTS) { run acceptor(n, b, s) }
      }
    }
  }
}
