import java.util.Properties;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;

/** Runs a topology exactly once. All jobs have the arguments `BOOTSTRAP APPLICATION THREADS STATE_DIRECTORY`. */
final class Streams {
    static void run(StreamsBuilder builder, String[] arguments) {
        var settings = settings(arguments);
        var streams = new KafkaStreams(builder.build(settings), settings);
        streams.setUncaughtExceptionHandler(error -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        // If it stayed in its group, the next start would wait until its session has timed out.
        var leave = CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP);
        Runtime.getRuntime().addShutdownHook(new Thread(() -> streams.close(leave)));
        streams.start();
    }

    private static Properties settings(String[] arguments) {
        var settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("application.id", arguments[1]);
        settings.put("num.stream.threads", arguments[2]);
        settings.put("state.dir", arguments[3]);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("consumer.auto.offset.reset", "earliest");
        // As a stage writes: batches of a size that a broker likes.
        settings.put("producer.linger.ms", "5");
        settings.put("producer.batch.size", "262144");
        // The topic of a table is also its changelog, as for a stage.
        settings.put("topology.optimization", "all");
        return settings;
    }

    private Streams() {}
}
