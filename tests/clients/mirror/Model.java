import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.header.internals.RecordHeader;

/** The records that the test writes. Each follows from its number, so the expected results need no broker. */
final class Model {
    static final int PARTITIONS = 4;
    static final int ORDERS = 50_000;
    static final int ORDERS_PER_TRANSACTION = 500;
    static final int PRICES = 4_000;
    /** The committed records that the lagging group has not read, by partition. */
    static final List<Integer> LAGS = List.of(10, 100, 1_000, 5_000);
    private static final long FIRST_TIMESTAMP = 1_700_000_000_000L;

    /** Aborted records and markers take offsets only in Kafka, so the offsets of the two clusters differ. */
    static boolean isAborted(int order) {
        return order / ORDERS_PER_TRANSACTION % 5 == 2;
    }

    /** The partition does not follow from the key, and the timestamps are out of order. */
    static ProducerRecord<String, String> order(int n) {
        List<Header> headers = List.of(
            new RecordHeader("trace", new byte[] {0, (byte) 0xff, (byte) n}),
            new RecordHeader("trace", "größe".getBytes(UTF_8)),
            new RecordHeader("empty", new byte[0]),
            new RecordHeader("null", null));
        String key = n % 11 == 0 ? null : "customer-" + n % 97;
        long timestamp = FIRST_TIMESTAMP + n * 10L - n % 7 * 100;
        return new ProducerRecord<>("orders", n % PARTITIONS, timestamp, key, "order-" + n, headers.subList(0, n % 5));
    }

    /** Every seventh record is a tombstone. */
    static ProducerRecord<String, String> price(int n) {
        String value = n % 7 == 0 ? null : "price-" + n;
        return new ProducerRecord<>("prices", n % PARTITIONS, FIRST_TIMESTAMP + n * 1000L, "item-" + n % 200, value);
    }

    static List<Row> committedOrders(int partition) {
        return IntStream.range(0, ORDERS)
            .filter(n -> n % PARTITIONS == partition && !isAborted(n))
            .mapToObj(n -> Row.of(order(n)))
            .toList();
    }

    static List<Row> prices(int partition) {
        return IntStream.range(0, PRICES).filter(n -> n % PARTITIONS == partition).mapToObj(n -> Row.of(price(n))).toList();
    }

    /** The parts of a record that a copy must keep. */
    record Row(String key, String value, long timestamp, List<String> headers) {
        static Row of(ProducerRecord<String, String> record) {
            return new Row(record.key(), record.value(), record.timestamp(), texts(record.headers()));
        }

        static Row of(ConsumerRecord<String, String> record) {
            return new Row(record.key(), record.value(), record.timestamp(), texts(record.headers()));
        }

        private static List<String> texts(Iterable<Header> headers) {
            List<String> texts = new ArrayList<>();
            headers.forEach(header -> texts.add(header.key() + "=" + Arrays.toString(header.value())));
            return texts;
        }
    }
}
