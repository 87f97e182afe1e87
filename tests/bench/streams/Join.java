import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.StreamJoined;

/** Joins `orders` and `payments` by key, and writes each pair as `builtin:join` does. */
public class Join {
    private static final Duration WITHIN = Duration.ofSeconds(10);
    private static final Duration GRACE = Duration.ofSeconds(10);
    private static final byte[] ORDER = "{\"order\":".getBytes(StandardCharsets.UTF_8);
    private static final byte[] PAYMENT = ",\"payment\":".getBytes(StandardCharsets.UTF_8);

    public static void main(String[] arguments) {
        var bytes = Serdes.ByteArray();
        var builder = new StreamsBuilder();
        var payments = builder.stream("payments", Consumed.with(bytes, bytes));
        var windows = JoinWindows.ofTimeDifferenceAndGrace(WITHIN, GRACE);
        builder.stream("orders", Consumed.with(bytes, bytes))
            .join(payments, Join::pair, windows, StreamJoined.with(bytes, bytes, bytes))
            .to("out", Produced.with(bytes, bytes));
        Streams.run(builder, arguments);
    }

    private static byte[] pair(byte[] order, byte[] payment) {
        var pair = ByteBuffer.allocate(ORDER.length + order.length + PAYMENT.length + payment.length + 1);
        return pair.put(ORDER).put(order).put(PAYMENT).put(payment).put((byte) '}').array();
    }
}
