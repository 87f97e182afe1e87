import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.table.api.TableEnvironment;
import org.apache.kafka.clients.consumer.ConsumerInterceptor;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;

/**
 * Runs jobs of Flink SQL one after the other, in one JVM: `SqlJobs DIRECTORY THREADS`.
 *
 * A job is the file `job.sql`, which is deleted when the job has ended. Then `outcome` has the error, or the
 * nanoseconds of the monotonic clock at which the job fetched its first record.
 */
public class SqlJobs {
    private static final AtomicLong FIRST_FETCH = new AtomicLong();

    public static void main(String[] arguments) throws Exception {
        var directory = Path.of(arguments[0]);
        var job = directory.resolve("job.sql");
        while (true) {
            while (!Files.exists(job)) {
                Thread.sleep(20);
            }
            var outcome = new StringBuilder();
            try {
                FIRST_FETCH.set(0);
                run(Files.readString(job), settings(directory.resolve("state"), arguments[1]));
                outcome.append(FIRST_FETCH.get());
            } catch (Exception error) {
                for (Throwable cause = error; cause != null; cause = cause.getCause()) {
                    outcome.append(cause).append('\n');
                }
            }
            Files.writeString(directory.resolve("outcome"), outcome);
            Files.delete(job);
        }
    }

    /** The last statement is the query. The one before creates the table `out`, with the query's `$COLUMNS`. */
    private static void run(String script, Configuration settings) throws Exception {
        var tables = TableEnvironment.create(settings);
        var statements = script.split(";\n");
        var sink = statements.length - 2;
        for (var at = 0; at < sink; at++) {
            tables.executeSql(statements[at]);
        }
        var query = tables.sqlQuery(statements[sink + 1]);
        var columns = query.getResolvedSchema().getColumns().stream().map(column ->
            "`" + column.getName() + "` " + column.getDataType().getLogicalType().asSerializableString());
        tables.executeSql(statements[sink].replace("$COLUMNS", String.join(", ", columns.toList())));
        query.executeInsert("`out`").await();
    }

    private static Configuration settings(Path state, String threads) {
        var settings = AccessLog.settings(state);
        settings.setString("parallelism.default", threads);
        // Each checkpoint copies all state from the heap. The end of the input triggers the last one.
        settings.setString("execution.checkpointing.interval", "30s");
        settings.setString("table.local-time-zone", "UTC");
        settings.setString("table.exec.mini-batch.enabled", "true");
        settings.setString("table.exec.mini-batch.allow-latency", "1s");
        settings.setString("table.exec.mini-batch.size", "20000");
        settings.setString("table.optimizer.distinct-agg.split.enabled", "true");
        return settings;
    }

    /** Starts the clock, so that planning and deploying a job are not measured. */
    public static final class FirstFetch implements ConsumerInterceptor<byte[], byte[]> {
        @Override
        public ConsumerRecords<byte[], byte[]> onConsume(ConsumerRecords<byte[], byte[]> records) {
            if (!records.isEmpty()) {
                FIRST_FETCH.compareAndSet(0, System.nanoTime());
            }
            return records;
        }

        @Override
        public void onCommit(Map<TopicPartition, OffsetAndMetadata> offsets) {}

        @Override
        public void configure(Map<String, ?> settings) {}

        @Override
        public void close() {}
    }
}
