import java.util.Properties;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;

/**
 * Runs a topology as `... BOOTSTRAP FROM TO THREADS at_least_once|exactly_once_v2` asks for. The application is named
 * like the topic TO. A system property `streams.NAME` sets the setting NAME.
 */
final class Streams {
    private static final String PREFIX = "streams.";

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
        settings.put("application.id", arguments[2]);
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("num.stream.threads", arguments[3]);
        settings.put("processing.guarantee", arguments[4]);
        settings.put("consumer.auto.offset.reset", "earliest");
        // As a stage writes: batches of a size that a broker likes.
        settings.put("producer.linger.ms", "5");
        settings.put("producer.batch.size", "262144");
        // The topic of a table is also its changelog, as for a stage.
        settings.put("topology.optimization", "all");
        for (var name : System.getProperties().stringPropertyNames()) {
            if (name.startsWith(PREFIX)) {
                settings.put(name.substring(PREFIX.length()), System.getProperty(name));
            }
        }
        return settings;
    }

    private Streams() {}
}
