import com.google.protobuf.ByteString;
import com.google.protobuf.Duration;
import dev.synod.v1.*;
import io.grpc.Channel;
import io.grpc.StatusRuntimeException;
import java.util.ArrayList;
import java.util.List;
import java.util.Scanner;
import java.util.UUID;
import java.util.concurrent.ExecutorCompletionService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;

/** Sells a seat to each customer on standard input, issues the tickets, and prints them. Any number of copies may run. */
public final class BoxOffice {
  private static final String SHOW = "show:premiere";
  private static final String QUEUE = "tickets";
  private static final int SEATS = 100;

  private final Channel channel;
  /** Where the subscription resumes; empty before its first message. */
  private String position = "";

  private BoxOffice(Channel channel) {
    this.channel = channel;
  }

  /** The command: loads the show's stream, decides, and appends only if the stream is unchanged. */
  private void sell(String customer) throws InterruptedException {
    while (true) {
      List<Entry> sales = load(SHOW);
      if (sales.size() >= SEATS) {
        System.err.println("no seat is left for " + customer);
        return;
      }
      long version = sales.isEmpty() ? 0 : sales.get(sales.size() - 1).getIndex();
      var sale = ByteString.copyFromUtf8("seat " + (sales.size() + 1) + " for " + customer);
      var request = AppendRequest.newBuilder()
          .addEntries(NewEntry.newBuilder().setType("sold").addTags(SHOW).setPayload(sale))
          .addConditions(Condition.newBuilder().setStream(SHOW).setVersion(version));
      if (tryAppend(request, Reason.REASON_CONDITION_FAILED)) {
        return;
      }
    }
  }

  private List<Entry> load(String stream) throws InterruptedException {
    var entries = new ArrayList<Entry>();
    var request = ReadRequest.newBuilder().setStream(stream);
    ReadResponse page;
    do {
      page = Synod.retry(() -> log().read(request.build()));
      entries.addAll(page.getEntriesList());
      request.setPosition(page.getPosition());
    } while (page.getMore());
    return entries;
  }

  /** The worker: issues one ticket for each sale. A job that may outlast its lease would have to extend it with Settle. */
  private Void issueTickets() throws InterruptedException {
    var config = QueueConfig.newBuilder().setQuery(ofType("sold")).setLease(Duration.newBuilder().setSeconds(5));
    Synod.retry(() -> queues().createQueue(CreateQueueRequest.newBuilder().setName(QUEUE).setConfig(config).build()));
    var claim = ClaimRequest.newBuilder().addQueues(QUEUE).setWait(Duration.newBuilder().setSeconds(20)).build();
    while (true) {
      for (Job job : Synod.retry(() -> queues().claim(claim)).getJobsList()) {
        // The ticket and the acknowledgement are one append. If the lease is lost, another attempt issues the ticket.
        var request = AppendRequest.newBuilder()
            .addEntries(NewEntry.newBuilder().setType("issued").setPayload(job.getEntry().getPayload()))
            .setAck(Acknowledgement.newBuilder().setQueue(QUEUE).addReceipts(job.getReceipt()));
        tryAppend(request, Reason.REASON_LEASE_LOST);
      }
    }
  }

  /** The subscription: prints each ticket once. It has no deadline, and a retry continues at the last position. */
  private Void printTickets() {
    var request = SubscribeRequest.newBuilder().setQuery(ofType("issued"));
    if (position.isEmpty()) {
      request.setFrom(1);
    } else {
      request.setPosition(position);
    }
    LogGrpc.newBlockingStub(channel).subscribe(request.build()).forEachRemaining(message -> {
      for (Entry ticket : message.getEntriesList()) {
        System.out.println(ticket.getPayload().toStringUtf8());
      }
      position = message.getPosition();
    });
    throw new IllegalStateException("a subscription without an end has ended");
  }

  /** Appends once, since all attempts have the same key. Returns false if the log rejects it with the expected reason. */
  private boolean tryAppend(AppendRequest.Builder request, Reason expected) throws InterruptedException {
    request.setKey(IdempotencyKey.newBuilder().setKey(ByteString.copyFromUtf8(UUID.randomUUID().toString())));
    try {
      Synod.retry(() -> log().append(request.build()));
      return true;
    } catch (StatusRuntimeException error) {
      if (Synod.failure(error).getReason() != expected) {
        throw error;
      }
      return false;
    }
  }

  private static Query ofType(String type) {
    return Query.newBuilder().addItems(QueryItem.newBuilder().addTypes(type)).build();
  }

  // A deadline counts from the creation of its stub, so each attempt gets a new stub.
  private LogGrpc.LogBlockingStub log() {
    return LogGrpc.newBlockingStub(channel).withDeadlineAfter(10, TimeUnit.SECONDS);
  }

  private QueuesGrpc.QueuesBlockingStub queues() {
    return QueuesGrpc.newBlockingStub(channel).withDeadlineAfter(30, TimeUnit.SECONDS);
  }

  private Void sellToCustomers() throws InterruptedException {
    var customers = new Scanner(System.in);
    while (customers.hasNextLine()) {
      sell(customers.nextLine());
    }
    return null;
  }

  public static void main(String[] arguments) throws Exception {
    var office = new BoxOffice(Synod.connect());
    var tasks = new ExecutorCompletionService<Void>(Executors.newCachedThreadPool());
    tasks.submit(office::sellToCustomers);
    tasks.submit(office::issueTickets);
    tasks.submit(() -> Synod.retry(office::printTickets));
    // Runs until it is stopped, or a task fails.
    try {
      while (true) {
        tasks.take().get();
      }
    } catch (Exception error) {
      error.printStackTrace();
      System.exit(1);
    }
  }
}
