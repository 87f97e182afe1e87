import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.Repartitioned;
import org.apache.kafka.streams.processor.api.ContextualProcessor;
import org.apache.kafka.streams.processor.api.ProcessorContext;
import org.apache.kafka.streams.processor.api.Record;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.Stores;

/**
 * Parses the lines of `raw` into `parsed`, and writes the totals of each status and closed minute to `out`.
 *
 * <p>The DSL's windows close by the highest time that a task has seen, so behind a shuffle they would drop the records
 * of slower partitions. This job relies on its input instead: each partition is in order, and has lines in each minute.
 *
 * <p>Totals are longs: a head, and then the status, count and bytes of each entry.
 */
public class ClosedWindows {
    private static final int PARTITIONS = 6;
    private static final int HEAD_BYTES = 8;
    private static final int ENTRY_BYTES = 24;
    private static final String PARTIAL = "partial";
    private static final String WINDOWS = "windows";

    public static void main(String[] arguments) {
        var bytes = Serdes.ByteArray();
        var text = Serdes.String();
        var builder = new StreamsBuilder();
        for (var name : new String[] {PARTIAL, WINDOWS}) {
            // With the record cache, a commit writes each key to the changelog only once.
            var store = Stores.inMemoryKeyValueStore(name);
            builder.addStateStore(Stores.keyValueStoreBuilder(store, Serdes.Long(), bytes).withCachingEnabled());
        }
        var lines = builder.stream("raw", Consumed.with(bytes, bytes))
            .mapValues(line -> new Line(line, LogLine.parse(line)));
        lines.filter((key, line) -> line.parsed() == null).mapValues(Line::raw).to("bad", Produced.with(bytes, bytes));
        var parsed = lines.filter((key, line) -> line.parsed() != null).mapValues(Line::parsed);
        parsed.map((key, line) -> KeyValue.pair(line.client(), line.json().getBytes(StandardCharsets.UTF_8)))
            .to("parsed", Produced.with(text, bytes));
        parsed.process(Combiner::new, PARTIAL)
            .repartition(Repartitioned.with(Serdes.Long(), bytes))
            .process(Merger::new, WINDOWS)
            .to("out", Produced.with(text, text));
        Streams.run(builder, arguments);
    }

    private record Line(byte[] raw, LogLine parsed) {}

    /** Returns a changed copy, because the store still has the original. */
    private static ByteBuffer added(ByteBuffer totals, long status, long count, long bytes) {
        var at = HEAD_BYTES;
        while (at < totals.capacity() && totals.getLong(at) != status) {
            at += ENTRY_BYTES;
        }
        var copy = ByteBuffer.wrap(Arrays.copyOf(totals.array(), Math.max(totals.capacity(), at + ENTRY_BYTES)));
        return copy.putLong(at, status)
            .putLong(at + 8, copy.getLong(at + 8) + count)
            .putLong(at + 16, copy.getLong(at + 16) + bytes);
    }

    /** Adds up the current minute of one partition. The head of its totals is the minute's start. */
    private static final class Combiner extends ContextualProcessor<byte[], LogLine, Long, byte[]> {
        private static final Long CURRENT = 0L;
        private KeyValueStore<Long, byte[]> store;
        private ByteBuffer totals;

        @Override
        public void init(ProcessorContext<Long, byte[]> context) {
            super.init(context);
            store = context.getStateStore(PARTIAL);
            var stored = store.get(CURRENT);
            totals = stored == null ? null : ByteBuffer.wrap(stored);
        }

        @Override
        public void process(Record<byte[], LogLine> line) {
            var start = LogLine.windowStart(line.timestamp());
            if (totals == null || totals.getLong(0) != start) {
                if (totals != null) {
                    context().forward(new Record<>(totals.getLong(0), totals.array(), line.timestamp()));
                }
                totals = ByteBuffer.allocate(HEAD_BYTES).putLong(0, start);
            }
            totals = added(totals, line.value().status(), 1, line.value().bytes());
            store.put(CURRENT, totals.array());
        }
    }

    /** Adds up the partitions of each minute. The head of its totals is the number of partitions so far. */
    private static final class Merger extends ContextualProcessor<Long, byte[], String, String> {
        private KeyValueStore<Long, byte[]> store;

        @Override
        public void init(ProcessorContext<String, String> context) {
            super.init(context);
            store = context.getStateStore(WINDOWS);
        }

        @Override
        public void process(Record<Long, byte[]> partial) {
            var stored = store.get(partial.key());
            var totals = ByteBuffer.wrap(stored == null ? new byte[HEAD_BYTES] : stored);
            var entries = ByteBuffer.wrap(partial.value()).position(HEAD_BYTES);
            while (entries.hasRemaining()) {
                totals = added(totals, entries.getLong(), entries.getLong(), entries.getLong());
            }
            var partitions = totals.getLong() + 1;
            if (partitions < PARTITIONS) {
                store.put(partial.key(), totals.putLong(0, partitions).array());
                return;
            }
            store.delete(partial.key());
            while (totals.hasRemaining()) {
                var status = totals.getLong();
                var result = LogLine.window(status, partial.key(), totals.getLong(), totals.getLong());
                context().forward(new Record<>(Long.toString(status), result, partial.timestamp()));
            }
        }
    }
}
