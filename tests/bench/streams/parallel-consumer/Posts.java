import io.confluent.parallelconsumer.ParallelConsumerOptions;
import io.confluent.parallelconsumer.ParallelStreamProcessor;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Posts each value of the topic "in", in the order of each key. Arguments: the broker, the URL, the concurrency. */
public class Posts {
    public static void main(String[] arguments) throws InterruptedException {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", arguments[0], "group.id", "posts", "auto.offset.reset", "earliest", "enable.auto.commit", false);
        var options = ParallelConsumerOptions.<String, String>builder()
            .consumer(new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer()))
            .ordering(ParallelConsumerOptions.ProcessingOrder.KEY)
            .maxConcurrency(Integer.parseInt(arguments[2]))
            .build();
        var client = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
        var processor = ParallelStreamProcessor.createEosStreamProcessor(options);
        processor.subscribe(List.of("in"));
        processor.poll(context -> {
            var request = HttpRequest.newBuilder(URI.create(arguments[1])).POST(HttpRequest.BodyPublishers.ofString(context.value()));
            client.sendAsync(request.build(), HttpResponse.BodyHandlers.discarding()).join();
        });
        Thread.currentThread().join();
    }
}
