/* One member's volume: its WAL, its write counter, an old copy of it, and the handshake with two peers
 * (docs: design/recovery.md, "Identity and amnesia"). This model establishes what log.pml assumes of a disk.
 *
 * Properties:
 *   1. An active member has every promise that it has given, and every configuration that it has stored.
 *   2. It has every vote that it has given, or else it is undecided.
 *   3. A volume that has only lost the end of its WAL is never quarantined.
 *
 * WRITES bounds the commits, and STARTS the restarts. A name that begins with NO_ removes a rule or an assumption. */

#define GENERATION      3       /* values of the counter in one generation; 65,536 in the product */
#define CEILING(w)      ((w) / GENERATION * GENERATION + GENERATION - 1)
#define MAX(a, b)       ((a) > (b) -> (a) : (b))
#define ALL_PEERS       3       /* a set of the peers 0 and 1 */

typedef Disk {
  byte written;                 /* the write counter */
  byte promises, votes, changes;/* how many of each it has stored */
  bool undecided
};

/* The peers that are voters according to a disk. The log grows from one voter to three, and shrinks again. */
#define VOTERS(d)       (d.changes == 2 -> ALL_PEERS : d.changes % 2)

Disk disk;                      /* the database and the whole WAL */
Disk database;                  /* what remains if the WAL is unreadable */
Disk copy;                      /* a snapshot of the volume */
Disk given;                     /* all that the member has ever made durable, and others may rely on */
bool has_copy, rolled_back;

mtype = { stopped, recovering, running, quarantined };
mtype state = running;
byte responded;                 /* the peers that have responded to the handshake of this start */
byte reachable;                 /* those that respond before the handshake's timeout */
byte remembered[2];             /* the highest counter that each peer has seen */
byte writes, starts;

inline assign(to, from) {
  to.written = from.written; to.promises = from.promises; to.votes = from.votes; to.changes = from.changes;
  to.undecided = from.undecided
}

/* Rule 1: a commit with more than votes begins a generation, and the first commit of a generation is stored twice. */
inline commit(begins_generation) {
  writes++;
  disk.written = (begins_generation -> CEILING(disk.written) : disk.written) + 1;
  given.written = disk.written;
#ifndef NO_SECOND_COPY
  if
  :: disk.written > CEILING(database.written) -> assign(database, disk)
  :: else
  fi
#endif
}

#ifdef NO_GENERATION_FOR_PROMISES
#define FOR_PROMISES    false
#else
#define FOR_PROMISES    true
#endif
#ifdef NO_GENERATION_FOR_CHANGES
#define FOR_CHANGES     false
#else
#define FOR_CHANGES     true
#endif

/* The member waits for every peer that its command line names, not only for the voters on its own disk. */
#ifdef NO_CONFIGURED_PEERS
#define ASKED           VOTERS(disk)
#else
#define ASKED           ALL_PEERS
#endif
#define HAS_QUORUM      (VOTERS(disk) == 0 || (responded & VOTERS(disk)) != 0)

/* Limit 1: if a volume was rolled back, a reachable peer has heard of a write that its counter does not cover. */
#define KNOWS(peer)     ((reachable >> peer & 1) && remembered[peer] > disk.written)
#ifdef NO_LIMIT_1
#define WITHIN_LIMIT_1  true
#else
#define WITHIN_LIMIT_1  (!rolled_back || given.written <= disk.written || KNOWS(0) || KNOWS(1))
#endif

#define IS_COMPLETE     (disk.promises == given.promises && disk.changes == given.changes && \
                         (disk.votes == given.votes || disk.undecided))

active proctype member() {
end:
  do
  :: d_step { state == running && writes < WRITES -> printf("it votes\n"); disk.votes++; given.votes++; commit(false) }
  :: d_step { state == running && writes < WRITES ->
       printf("it promises\n"); disk.promises++; given.promises++; commit(FOR_PROMISES);
#ifdef NO_GENERATION_FOR_PROMISES /* The promise is still stored twice. */
       assign(database, disk)
#endif
     }
  :: d_step { state == running && writes < WRITES && disk.changes < 4 ->
       printf("it applies a change of the voters\n"); disk.changes++; given.changes++; commit(FOR_CHANGES) }
  :: d_step { state == running && writes < WRITES && disk.undecided ->
       printf("it clears its flag, by rule 3 of log.pml\n"); disk.votes = given.votes; disk.undecided = false; commit(true) }
  :: d_step { state == running -> printf("it checkpoints its WAL\n"); assign(database, disk) }
  :: d_step { state == running || state == recovering -> printf("it crashes\n"); state = stopped; responded = 0 }
  :: d_step { state == stopped && starts < STARTS && WITHIN_LIMIT_1 ->
       printf("it starts with the counter %d\n", disk.written); starts++; assign(database, disk); state = recovering }
  :: d_step { state == recovering && (ASKED & reachable & ~responded) == 0 && HAS_QUORUM ->
       printf("it becomes active\n"); state = running; responded = 0; reachable = 0; assert(IS_COMPLETE) }
  od
}

active [2] proctype peers() {
  byte peer = _pid - 1;
end:
  do
  :: d_step { state == running ->
       printf("peer %d hears the counter %d\n", peer, disk.written); remembered[peer] = MAX(remembered[peer], disk.written) }
  :: d_step { remembered[1 - peer] > remembered[peer] ->
       printf("peer %d hears it from the other one\n", peer); remembered[peer] = remembered[1 - peer] }
  :: d_step { state == stopped -> reachable = reachable ^ (1 << peer) }
  :: d_step { state == recovering && ((ASKED & reachable) >> peer & 1) ->
       printf("peer %d responds with the counter %d\n", peer, remembered[peer]);
       responded = responded | (1 << peer);
       if
       :: remembered[peer] > disk.written -> printf("it is quarantined\n"); state = quarantined; assert(rolled_back)
       :: else
       fi }
  od
}

active proctype faults() {
end:
  do
  :: d_step { !has_copy -> printf("the volume is copied\n"); assign(copy, disk); has_copy = true }
  :: d_step { state == stopped && has_copy ->
       printf("the volume is rolled back\n"); assign(disk, copy); assign(database, copy); rolled_back = true }
  /* A checkpoint may come at any time, so this loses any number of records. It also happens to a restored copy. */
  :: d_step { state == stopped ->
       printf("the end of the WAL is unreadable\n");
       assign(disk, database);
       disk.undecided = true;
#ifndef NO_CEILING
       disk.written = CEILING(disk.written)
#endif
     }
#ifdef NO_LIMIT_3 /* Limit 3: damage is visible. */
  :: d_step { state == stopped && remembered[0] == 0 && remembered[1] == 0 ->
       printf("the last commits vanish without a trace\n"); assign(disk, database) }
#endif
  od
}
