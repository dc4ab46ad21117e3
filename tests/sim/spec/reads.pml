/*
 * Linearizable reads at a follower, with several requests and heartbeat rounds in flight (docs: design/protocol.md, "Leases and
 * reads").
 *
 * Property: a read gets a point that covers every append that was acknowledged before the read arrived.
 *
 * The follower asks one leader. Another leader may replace it at any time; from then on no quorum answers its heartbeats.
 * A message stays in the network forever, so it may be lost, late, repeated or overtaken.
 */

#define READS 2
#define NONE 255

byte acknowledged;              /* the last slot that any leader has acknowledged */
byte chosen;                    /* the last one that the asked leader knows */
bool is_replaced;

byte rounds;                    /* the last round that the leader has begun */
byte confirmed;                 /* the last one that a quorum has answered */

byte requests;                  /* the last request that the follower has sent */
byte point[REQUESTS + 1];       /* the leader's `chosen` when it took a request */
byte first_round[REQUESTS + 1]; /* the first round that may confirm that point; 0 until it took the request */

byte reads;
byte floor[READS];              /* `acknowledged` when the read arrived */
byte first_request[READS];      /* the first request that may serve it; NONE once it is served */

init {
  byte request, read;
end:
  do
  :: atomic { acknowledged < 2 -> acknowledged++; chosen = (is_replaced -> chosen : acknowledged);
              printf("slot %d is acknowledged\n", acknowledged) }
  :: atomic { !is_replaced -> is_replaced = true; printf("another member leads\n") }

  :: atomic { reads < READS ->
              floor[reads] = acknowledged;
#ifdef NO_FIRST_REQUEST
              first_request[reads] = 1;
#else
              first_request[reads] = requests + 1;
#endif
              printf("read %d arrives\n", reads); reads++ }
  /* A request for new reads and a retry are the same step. */
  :: atomic { requests < REQUESTS -> requests++; printf("request %d is sent\n", requests) }

  :: atomic { requests > 0 -> select(request : 1 .. requests);
              if
              :: first_round[request] == 0 ->
                 point[request] = chosen;
#ifdef NO_FIRST_ROUND
                 first_round[request] = 1;
#else
                 first_round[request] = rounds + 1;
#endif
                 printf("the leader takes request %d\n", request)
              :: else
              fi;
              request = 0 }
  :: atomic { rounds < REQUESTS -> rounds++; printf("round %d begins\n", rounds) }
  :: atomic { confirmed < rounds && !is_replaced -> confirmed++; printf("a quorum answers round %d\n", confirmed) }

  /* The response to a confirmed request arrives. */
  :: atomic { requests > 0 && reads > 0 -> select(request : 1 .. requests); select(read : 0 .. reads - 1);
              if
              :: first_round[request] != 0 && first_round[request] <= confirmed && first_request[read] <= request ->
                 printf("the response to request %d serves read %d at slot %d\n", request, read, point[request]);
                 assert(point[request] >= floor[read]);
                 first_request[read] = NONE
              :: else
              fi;
              request = 0; read = 0 }
  od
}
