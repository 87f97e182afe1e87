import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.OpenContext;
import org.apache.flink.api.common.functions.RichMapFunction;
import org.apache.flink.api.common.serialization.AbstractDeserializationSchema;
import org.apache.flink.api.common.state.ValueState;
import org.apache.flink.api.common.state.ValueStateDescriptor;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.api.java.tuple.Tuple2;
import org.apache.flink.api.java.tuple.Tuple4;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.streaming.api.datastream.DataStream;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.kafka.clients.producer.ProducerRecord;

/** The access log job in Flink, exactly once: `AccessLog BOOTSTRAP APPLICATION THREADS STATE_DIRECTORY`. */
public class AccessLog {
    public static void main(String[] arguments) throws Exception {
        var lines = parsedLines(arguments, WatermarkStrategy.noWatermarks());
        lines.map(line -> Tuple2.of(line.f2, line.f3))
            .returns(Types.TUPLE(Types.INT, Types.LONG))
            .keyBy(line -> line.f0, Types.INT)
            .map(new Adder())
            .sinkTo(sink(arguments, "out", (totals, context, time) -> record("out", totals.f0, totals.f1)));
        lines.getExecutionEnvironment().execute(arguments[1]);
    }

    /** Parses the lines of `raw` into `parsed` or `bad`, and returns the former. */
    static DataStream<Tuple4<String, String, Integer, Long>> parsedLines(
        String[] arguments, WatermarkStrategy<byte[]> watermarks) {
        var environment = StreamExecutionEnvironment.createLocalEnvironment(
            Integer.parseInt(arguments[2]), settings(Path.of(arguments[3])));
        var source = KafkaSource.<byte[]>builder()
            .setBootstrapServers(arguments[0])
            .setTopics("raw")
            .setGroupId(arguments[1])
            .setStartingOffsets(OffsetsInitializer.earliest())
            .setProperty("isolation.level", "read_committed")
            .setValueOnlyDeserializer(new Bytes())
            .build();
        var lines = environment.fromSource(source, watermarks, "raw")
            .map(AccessLog::parse)
            .returns(Types.TUPLE(Types.STRING, Types.STRING, Types.INT, Types.LONG));
        lines.sinkTo(sink(arguments, "parsed",
            (line, context, time) -> record(line.f0.isEmpty() ? "bad" : "parsed", line.f0, line.f1)));
        return lines.filter(line -> !line.f0.isEmpty());
    }

    static Configuration settings(Path state) {
        var settings = new Configuration();
        settings.setString("execution.checkpointing.interval", "1s");
        settings.setString("execution.checkpointing.dir", state.toUri().toString());
        settings.setString("pipeline.object-reuse", "true");
        settings.setString("restart-strategy.type", "none");
        settings.setString("rest.bind-address", "127.0.0.1");
        settings.setString("jobmanager.bind-host", "127.0.0.1");
        settings.setString("taskmanager.bind-host", "127.0.0.1");
        return settings;
    }

    /** Returns the client, the JSON, the status and the size. A line that can't be parsed has no client. */
    private static Tuple4<String, String, Integer, Long> parse(byte[] line) {
        var parsed = LogLine.parse(line);
        if (parsed == null) {
            return Tuple4.of("", new String(line, StandardCharsets.UTF_8), 0, 0L);
        }
        return Tuple4.of(parsed.client(), parsed.json(), parsed.status(), parsed.bytes());
    }

    static ProducerRecord<byte[], byte[]> record(String topic, String key, String value) {
        return new ProducerRecord<>(topic, key.getBytes(StandardCharsets.UTF_8), value.getBytes(StandardCharsets.UTF_8));
    }

    static <T> KafkaSink<T> sink(String[] arguments, String name, KafkaRecordSerializationSchema<T> schema) {
        return KafkaSink.<T>builder()
            .setBootstrapServers(arguments[0])
            .setRecordSerializer(schema)
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix(arguments[1] + "-" + name)
            // Flink's default is longer than a broker allows.
            .setProperty("transaction.timeout.ms", "60000")
            .setProperty("linger.ms", "5")
            .setProperty("batch.size", "262144")
            .build();
    }

    private static final class Bytes extends AbstractDeserializationSchema<byte[]> {
        @Override
        public byte[] deserialize(byte[] value) {
            return value;
        }
    }

    private static final class Adder extends RichMapFunction<Tuple2<Integer, Long>, Tuple2<String, String>> {
        private transient ValueState<Tuple2<Long, Long>> totals;

        @Override
        public void open(OpenContext context) {
            totals = getRuntimeContext().getState(
                new ValueStateDescriptor<Tuple2<Long, Long>>("totals", Types.TUPLE(Types.LONG, Types.LONG)));
        }

        @Override
        public Tuple2<String, String> map(Tuple2<Integer, Long> line) throws Exception {
            var before = totals.value();
            var after = before == null ? Tuple2.of(1L, line.f1) : Tuple2.of(before.f0 + 1, before.f1 + line.f1);
            totals.update(after);
            var status = line.f0.toString();
            return Tuple2.of(status, LogLine.totals(after.f0, after.f1));
        }
    }
}
