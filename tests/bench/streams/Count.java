import java.nio.charset.StandardCharsets;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.processor.api.ContextualFixedKeyProcessor;
import org.apache.kafka.streams.processor.api.FixedKeyProcessorContext;
import org.apache.kafka.streams.processor.api.FixedKeyRecord;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.Stores;

/** Writes the number of records with each record's key so far, as `builtin:aggregate` does. */
public class Count {
    private static final String COUNTS = "counts";

    public static void main(String[] arguments) {
        var bytes = Serdes.ByteArray();
        var builder = new StreamsBuilder();
        // RocksDB behind the record cache, with a changelog, as the DSL's `count` has it. That `count` is not used,
        // because with the cache it leaves out outputs.
        var store = Stores.persistentKeyValueStore(COUNTS);
        builder.addStateStore(Stores.keyValueStoreBuilder(store, bytes, Serdes.Long()).withCachingEnabled());
        builder.stream("in", Consumed.with(bytes, bytes))
            .processValues(Counter::new, COUNTS)
            .to("out", Produced.with(bytes, bytes));
        Streams.run(builder, arguments);
    }

    private static final class Counter extends ContextualFixedKeyProcessor<byte[], byte[], byte[]> {
        private KeyValueStore<byte[], Long> counts;

        @Override
        public void init(FixedKeyProcessorContext<byte[], byte[]> context) {
            super.init(context);
            counts = context.getStateStore(COUNTS);
        }

        @Override
        public void process(FixedKeyRecord<byte[], byte[]> message) {
            var before = counts.get(message.key());
            var count = before == null ? 1 : before + 1;
            counts.put(message.key(), count);
            context().forward(message.withValue(("{\"count\":" + count + "}").getBytes(StandardCharsets.UTF_8)));
        }
    }
}
