import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonToken;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.Repartitioned;
import org.apache.kafka.streams.processor.api.ContextualFixedKeyProcessor;
import org.apache.kafka.streams.processor.api.FixedKeyProcessorContext;
import org.apache.kafka.streams.processor.api.FixedKeyRecord;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.Stores;

/** Parses the lines of `raw` into `parsed`, and writes the totals of each line's status so far to `out`. */
public class AccessLog {
    private static final JsonFactory JSON = new JsonFactory();
    private static final String TOTALS = "totals";

    public static void main(String[] arguments) {
        var bytes = Serdes.ByteArray();
        var text = Serdes.String();
        var builder = new StreamsBuilder();
        var lines = builder.stream("raw", Consumed.with(bytes, bytes)).map((key, line) -> parse(line));
        lines.filter((client, value) -> client == null).to("bad", Produced.with(text, bytes));
        lines.filter((client, value) -> client != null).to("parsed", Produced.with(text, bytes));
        // With the record cache, a commit writes each status to the changelog only once.
        var store = Stores.inMemoryKeyValueStore(TOTALS);
        builder.addStateStore(Stores.keyValueStoreBuilder(store, text, bytes).withCachingEnabled());
        builder.stream("parsed", Consumed.with(bytes, bytes))
            .map((client, entry) -> statusAndSize(entry))
            .repartition(Repartitioned.with(text, Serdes.Long()))
            .processValues(Adder::new, TOTALS)
            .to("out", Produced.with(text, text));
        Streams.run(builder, arguments);
    }

    /** A line that can't be parsed stays as it is, without a key. */
    private static KeyValue<String, byte[]> parse(byte[] line) {
        var parsed = LogLine.parse(line);
        if (parsed == null) {
            return KeyValue.pair(null, line);
        }
        return KeyValue.pair(parsed.client(), parsed.json().getBytes(StandardCharsets.UTF_8));
    }

    /** Builds no tree, and stops when it has both fields. */
    private static KeyValue<String, Long> statusAndSize(byte[] entry) {
        String status = null;
        Long size = null;
        try (var parser = JSON.createParser(entry)) {
            parser.nextToken();
            while ((status == null || size == null) && parser.nextToken() == JsonToken.FIELD_NAME) {
                var name = parser.currentName();
                parser.nextToken();
                switch (name) {
                    case "status" -> status = parser.getText();
                    case "bytes" -> size = parser.getLongValue();
                    default -> parser.skipChildren();
                }
            }
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
        return KeyValue.pair(status, size);
    }

    private static final class Adder extends ContextualFixedKeyProcessor<String, Long, String> {
        private KeyValueStore<String, byte[]> totals;

        @Override
        public void init(FixedKeyProcessorContext<String, String> context) {
            super.init(context);
            totals = context.getStateStore(TOTALS);
        }

        @Override
        public void process(FixedKeyRecord<String, Long> message) {
            var stored = totals.get(message.key());
            var before = ByteBuffer.wrap(stored == null ? new byte[16] : stored);
            var count = before.getLong() + 1;
            var bytes = before.getLong() + message.value();
            totals.put(message.key(), ByteBuffer.allocate(16).putLong(count).putLong(bytes).array());
            context().forward(message.withValue(LogLine.totals(count, bytes)));
        }
    }
}
