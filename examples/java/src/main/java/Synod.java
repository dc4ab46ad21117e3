import com.google.protobuf.Any;
import com.google.protobuf.InvalidProtocolBufferException;
import dev.synod.v1.Failure;
import dev.synod.v1.Reason;
import io.grpc.Channel;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.MetadataUtils;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Supplier;

/** What every client needs besides the generated stubs: a connection, and the retry rules of errors.proto. */
final class Synod {
  private static final Set<Status.Code> RETRIED_CODES = Set.of(Status.Code.UNAVAILABLE, Status.Code.DEADLINE_EXCEEDED);
  // The last two are for callers that can wait indefinitely, as all in this example do.
  private static final Set<Reason> RETRIED_REASONS = Set.of(
      Reason.REASON_NOT_ACTIVE, Reason.REASON_BACKPRESSURE, Reason.REASON_QUOTA_EXCEEDED,
      Reason.REASON_DISK_FULL, Reason.REASON_NO_CAPACITY);

  private Synod() {}

  /** Connects to the loopback port of the pod's sidecar or proxy. */
  static Channel connect() throws IOException {
    String token = Files.readString(Path.of(variable("SYNOD_LOOPBACK_TOKEN_FILE")));
    var headers = new Metadata();
    headers.put(Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER), "Bearer " + token);
    return Grpc.newChannelBuilder(variable("SYNOD_LOOPBACK_ADDRESS"), InsecureChannelCredentials.create())
        .intercept(MetadataUtils.newAttachHeadersInterceptor(headers))
        .build();
  }

  /** Repeats a call until it succeeds or fails permanently. An append must have an idempotency key. */
  static <T> T retry(Supplier<T> call) throws InterruptedException {
    for (long backoffMillis = 50; ; backoffMillis = Math.min(2 * backoffMillis, 2_000)) {
      try {
        return call.get();
      } catch (StatusRuntimeException error) {
        Failure failure = failure(error);
        if (!RETRIED_CODES.contains(error.getStatus().getCode()) && !RETRIED_REASONS.contains(failure.getReason())) {
          throw error;
        }
        System.err.println("retrying after " + error.getMessage());
        long hintMillis = failure.getRetryAfter().getSeconds() * 1_000 + failure.getRetryAfter().getNanos() / 1_000_000;
        Thread.sleep(hintMillis + ThreadLocalRandom.current().nextLong(backoffMillis));
      }
    }
  }

  /** The details of an error. They are empty if it comes from the transport. */
  static Failure failure(StatusRuntimeException error) {
    try {
      for (Any detail : StatusProto.fromThrowable(error).getDetailsList()) {
        if (detail.is(Failure.class)) {
          return detail.unpack(Failure.class);
        }
      }
      return Failure.getDefaultInstance();
    } catch (InvalidProtocolBufferException malformed) {
      throw new UncheckedIOException(malformed);
    }
  }

  private static String variable(String name) {
    return Objects.requireNonNull(System.getenv(name), name + " is not set: enable the loopback port");
  }
}
