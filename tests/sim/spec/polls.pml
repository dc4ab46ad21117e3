/* Not part of the protocol. log.pml includes this instead of its rule 3, to show that it finds the two losses that the
 * recovery had before 0.2.0: an undecided member polled the other voters for the last slot in which they had a value.
 *
 * POLLS is the number of rounds. With NO_POLL_OF_NEW_VOTERS, the member polls only the voters that it knew at its start.
 * The cases have one loss, so there is one poll. */

byte responded, rounds, last_slot;

#define VOTES(n)        (!member[n].undecided || rounds == POLLS)
/* This recovery kept only the values whose leader lived to count the votes. */
#define IS_COUNTED(b)   ballot[b].leader
#ifdef NO_POLL_OF_NEW_VOTERS
#define POLLED          SET(VOTERS)
#else
#define POLLED          (SET(VOTERS) | SET(THEN))
#endif

inline respond(m) {
  d_step { M.undecided && rounds < POLLS && m != n && HAS(POLLED & ~responded, m) ->
    for (j : 1 .. BALLOTS) {
      last_slot = (ballot[j].leader == m -> MAX(last_slot, ballot[j].last) : last_slot);
      for (i : 1 .. SLOTS) { last_slot = (HOLDS(m, j, i) -> MAX(last_slot, i) : last_slot) }
    }
    printf("%d responds to the poll of %d; the last slot so far is %d\n", m, n, last_slot);
    responded = responded | BIT(m) }
}

proctype recovery(byte n, b) {
end:
  do
  :: respond(1)
  :: respond(2)
  :: respond(3)
  :: d_step { M.undecided && rounds < POLLS && (POLLED & ~responded & ~BIT(n)) == 0 -> responded = 0; rounds++ }
  :: d_step { M.undecided && rounds == POLLS && prefix >= last_slot ->
       printf("%d applies slot %d and clears its flag\n", n, last_slot);
       M.applied = last_slot; M.undecided = false; last_slot = 0 }
  :: d_step { B.leader == n -> printf("%d restarts, and loses what was only in its memory\n", n); step_down(n) }
  od
}
