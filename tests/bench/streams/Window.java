import java.nio.charset.StandardCharsets;
import java.time.Duration;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.processor.api.ContextualFixedKeyProcessor;
import org.apache.kafka.streams.processor.api.FixedKeyProcessorContext;
import org.apache.kafka.streams.processor.api.FixedKeyRecord;
import org.apache.kafka.streams.state.Stores;
import org.apache.kafka.streams.state.WindowStore;

/** Writes the number of records with each record's key so far in its minute, as `builtin:aggregate` does. */
public class Window {
    private static final String COUNTS = "counts";
    private static final Duration SIZE = Duration.ofMinutes(1);

    public static void main(String[] arguments) {
        var bytes = Serdes.ByteArray();
        var builder = new StreamsBuilder();
        // RocksDB behind the record cache, with a changelog, as the DSL's windowed `count` has it. That `count` is not
        // used, because with the cache it leaves out outputs.
        var store = Stores.persistentWindowStore(COUNTS, SIZE, SIZE, false);
        builder.addStateStore(Stores.windowStoreBuilder(store, bytes, Serdes.Long()).withCachingEnabled());
        builder.stream("in", Consumed.with(bytes, bytes))
            .processValues(Counter::new, COUNTS)
            .to("out", Produced.with(bytes, bytes));
        Streams.run(builder, arguments);
    }

    private static final class Counter extends ContextualFixedKeyProcessor<byte[], byte[], byte[]> {
        private WindowStore<byte[], Long> counts;

        @Override
        public void init(FixedKeyProcessorContext<byte[], byte[]> context) {
            super.init(context);
            counts = context.getStateStore(COUNTS);
        }

        @Override
        public void process(FixedKeyRecord<byte[], byte[]> message) {
            var start = message.timestamp() - message.timestamp() % SIZE.toMillis();
            var end = start + SIZE.toMillis();
            if (end <= context().currentStreamTimeMs()) {
                // The window is closed.
                return;
            }
            var before = counts.fetch(message.key(), start);
            var count = before == null ? 1 : before + 1;
            counts.put(message.key(), count, start);
            var json = "{\"start\":" + start + ",\"end\":" + end + ",\"count\":" + count + "}";
            context().forward(message.withValue(json.getBytes(StandardCharsets.UTF_8)));
        }
    }
}
