import java.nio.charset.StandardCharsets;
import java.util.Properties;
import java.util.SplittableRandom;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Writes the input of a job with state: `Fill BOOTSTRAP TOPIC RECORDS KEYS KEY_BYTES VALUE_BYTES FIRST_MS`.
 *
 * <p>The same arguments give the same records. The keys take turns, in an order that has nothing to do with their
 * sorted order. Values are JSON objects. Each record's time is a millisecond after that of the one before.
 */
public class Fill {
    private static final byte[] DIGITS = "0123456789abcdef".getBytes(StandardCharsets.UTF_8);
    private static final int DIGITS_OF_LONG = 16;
    private static final int VALUES = 1009;

    public static void main(String[] arguments) {
        var records = Long.parseLong(arguments[2]);
        var keys = Long.parseLong(arguments[3]);
        var keyBytes = Integer.parseInt(arguments[4]);
        var values = values(Integer.parseInt(arguments[5]));
        var firstMs = Long.parseLong(arguments[6]);
        if (keyBytes < DIGITS_OF_LONG) {
            throw new IllegalArgumentException("keys need at least " + DIGITS_OF_LONG + " bytes to differ");
        }
        var settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("linger.ms", "20");
        settings.put("batch.size", "262144");
        // Batches stay in order even if a new partition refuses the first one.
        settings.put("max.in.flight.requests.per.connection", "1");
        Callback check = (written, error) -> {
            if (error != null) {
                error.printStackTrace();
                Runtime.getRuntime().halt(1);
            }
        };
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (long number = 0; number < records; number++) {
                var key = digits(number % keys, keyBytes);
                var value = values[(int) (number % VALUES)];
                producer.send(new ProducerRecord<>(arguments[1], null, firstMs + number, key, value), check);
            }
        }
    }

    /** Returns random hexadecimal digits. No two seeds have the same first 16. */
    private static byte[] digits(long seed, int length) {
        var random = new SplittableRandom(seed);
        var digits = new byte[length];
        long bits = 0;
        for (var at = 0; at < length; at++) {
            bits = at % DIGITS_OF_LONG == 0 ? random.nextLong() : bits >>> 4;
            digits[at] = DIGITS[(int) (bits & 15)];
        }
        return digits;
    }

    /** Returns objects of this size, or the shortest ones if it is too small. */
    private static byte[][] values(int bytes) {
        var values = new byte[VALUES][];
        for (var number = 0; number < VALUES; number++) {
            var head = "{\"id\":" + number + ",\"text\":\"";
            var text = new String(digits(number, Math.max(0, bytes - head.length() - 2)), StandardCharsets.UTF_8);
            values[number] = (head + text + "\"}").getBytes(StandardCharsets.UTF_8);
        }
        return values;
    }
}
