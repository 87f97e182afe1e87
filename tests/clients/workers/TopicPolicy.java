import java.util.Map;
import org.apache.kafka.common.errors.PolicyViolationException;
import org.apache.kafka.server.policy.CreateTopicPolicy;

/** Restricts the topics of the pipelines `strict`, `uncompacted` and `closed`. */
public class TopicPolicy implements CreateTopicPolicy {
    @Override
    public void validate(RequestMetadata request) {
        String topic = request.topic();
        if (topic.contains("closed.")) {
            throw new PolicyViolationException("only administrators create topics");
        }
        request.configs().forEach((key, value) -> {
            boolean compacts = value.equals("compact");
            if (topic.contains(compacts ? "uncompacted." : "strict.")) {
                throw new PolicyViolationException(key + " must not be set");
            }
        });
    }

    @Override
    public void configure(Map<String, ?> settings) {}

    @Override
    public void close() {}
}
